//! The logical types. Some restrict their values, and a consumer that converts them fails on any other value.

use super::binary::{ReadResult, invalid};
use super::graph::{Kind, Logical};
use super::numbers;
use crate::json_text::Json;

impl Logical {
    /// The specification ignores a logical type that is unknown, or whose attributes are invalid.
    pub(super) fn of(kind: &Kind, json: &Json) -> Option<Self> {
        match (json.get("logicalType")?.as_str()?, kind) {
            ("uuid", Kind::String) => Some(Self::Uuid),
            ("uuid", Kind::Fixed(16)) => Some(Self::FixedUuid),
            ("date", Kind::Int) => Some(Self::Date),
            ("time-millis", Kind::Int) => Some(Self::TimeOfDay { digits: 3 }),
            ("time-micros", Kind::Long) => Some(Self::TimeOfDay { digits: 6 }),
            ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
                let precision = numbers::integer::<u32>(json.get("precision")?).filter(|it| *it > 0)?;
                let scale = json.get("scale").map_or(Some(0), numbers::integer::<u32>)?;
                let fits = !matches!(kind, Kind::Fixed(size) if *size < bytes_needed(precision));
                (scale <= precision && fits).then_some(Self::Decimal { precision, scale })
            }
            (name, Kind::Long) => {
                let digits = match name.strip_prefix("local-").unwrap_or(name) {
                    "timestamp-millis" => 3,
                    "timestamp-micros" => 6,
                    "timestamp-nanos" => 9,
                    _ => return None,
                };
                Some(Self::Timestamp { digits, is_local: name.starts_with("local-") })
            }
            _ => None,
        }
    }

    #[inline]
    pub(super) fn restricts_values(self) -> bool {
        matches!(self, Self::Uuid | Self::Decimal { .. } | Self::TimeOfDay { .. })
    }

    pub(super) fn check_integer(self, value: i64) -> ReadResult<()> {
        match self {
            Self::TimeOfDay { digits } if !(0..SECONDS_PER_DAY * 10_i64.pow(digits)).contains(&value) => {
                Err(invalid("a time of day is not within a day"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_bytes(self, bytes: &[u8]) -> ReadResult<()> {
        match self {
            Self::Uuid if !is_uuid(bytes) => Err(invalid("a uuid is not in the form of RFC 4122")),
            Self::Decimal { .. } if bytes.is_empty() => Err(invalid("a decimal has no bytes")),
            Self::Decimal { precision, .. } if exceeds(bytes, precision) => {
                Err(invalid(format_args!("a decimal has more than {precision} digits")))
            }
            _ => Ok(()),
        }
    }
}

fn is_uuid(text: &[u8]) -> bool {
    let is_valid = |(index, byte): (usize, &u8)| match index {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    text.len() == 36 && text.iter().enumerate().all(is_valid)
}

/// Takes a big-endian integer in two's complement. Beyond 128 bits, only its length is compared.
fn exceeds(bytes: &[u8], precision: u32) -> bool {
    let sign = bytes[0].cast_signed() >> 7;
    let magnitude = &bytes[bytes.iter().take_while(|it| it.cast_signed() == sign).count()..];
    let value = magnitude.iter().try_fold(i128::from(sign), |value, byte| {
        value.checked_mul(256).map(|shifted| shifted + i128::from(*byte))
    });
    match (value, 10_u128.checked_pow(precision)) {
        (Some(value), Some(limit)) => value.unsigned_abs() >= limit,
        (None, Some(_)) => true,
        (_, None) => magnitude.len() > bytes_needed(precision),
    }
}

/// For every integer of that many digits, with its sign.
fn bytes_needed(precision: u32) -> usize {
    ((f64::from(precision) * std::f64::consts::LOG2_10 + 1.0) / 8.0).ceil() as usize
}

pub(super) const SECONDS_PER_DAY: i64 = 86_400;
