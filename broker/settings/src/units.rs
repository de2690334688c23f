//! Sizes, durations and rates with units, such as `512M`, `1.5 GiB`, `1h30m` and `10MB/s`, for settings and
//! command-line flags. Conversions are exact, except that a size such as `1.1G` is rounded down to a byte.
//!
//! The Kafka APIs accept only plain numbers, so a command converts a value before sending it.

use std::time::Duration;

use crate::setting::{Kind, Setting};
use crate::{group_settings, live_settings, topic_settings};

/// The unit of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A size.
    Bytes,
    /// A throttle or a byte rate quota.
    BytesPerSecond,
    /// A duration in microseconds.
    Microseconds,
    /// A duration in milliseconds.
    Milliseconds,
    /// A duration in seconds.
    Seconds,
    /// A duration in minutes.
    Minutes,
    /// A duration in hours.
    Hours,
}

/// Parses a size. `kB`, `MB`, `GB` and `TB` are decimal. `KiB`, `Ki` and a lone `K` are binary, as for Java,
/// Docker and systemd. A plain number is in bytes.
///
/// # Errors
///
/// If the text is not a size, is ambiguous, is too large or counts a fraction of a byte.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    size(text.trim()).map_err(|error| error.describe(text, Unit::Bytes))
}

/// Parses a rate in bytes per second: a size, optionally followed by `/s`.
///
/// # Errors
///
/// Like [`parse_bytes`].
pub fn parse_byte_rate(text: &str) -> Result<u64, String> {
    size(without_per_second(text.trim())).map_err(|error| error.describe(text, Unit::BytesPerSecond))
}

/// Parses a duration, such as `50us`, `1.5 s`, `1h30m` or `7 days`. A plain number counts
/// `bare_number_unit`s.
///
/// # Errors
///
/// If the text is not a duration, is ambiguous, or exceeds `i64::MAX` milliseconds.
pub fn parse_duration(text: &str, bare_number_unit: Duration) -> Result<Duration, String> {
    let parsed = nanoseconds(text.trim(), bare_number_unit.as_nanos()).and_then(|total| {
        i64::try_from(total / MILLISECOND).map_err(|_| UnitError::TooLarge)?;
        let seconds = u64::try_from(total / SECOND).map_err(|_| UnitError::TooLarge)?;
        let rest = u32::try_from(total % SECOND).map_err(|_| UnitError::TooLarge)?;
        Ok(Duration::new(seconds, rest))
    });
    parsed.map_err(|error| match error {
        UnitError::Inexact => format!("{} is not a whole number of nanoseconds", text.trim()),
        other => other.describe(text, Unit::Seconds),
    })
}

/// Converts the value of a setting, config or quota to the plain number that Kafka expects. Any other value
/// is returned unchanged: a plain number, text that does not start with a digit, and the value of a setting
/// that has no unit.
///
/// # Errors
///
/// If the value has a unit that does not fit the setting, or cannot be converted exactly.
pub fn to_plain_value(setting_name: &str, value: &str) -> Result<String, String> {
    let known = topic_settings::find(setting_name)
        .map(|topic| topic.setting.kind)
        .or_else(|| group_settings::find(setting_name).map(|group| group.setting.kind))
        .or_else(|| live_settings::find(setting_name).map(|setting| setting.kind));
    plain_value(setting_name, known.unwrap_or(Kind::Long), value)
}

/// Like [`to_plain_value`], for a setting that need not be a dynamic one.
///
/// # Errors
///
/// Like [`to_plain_value`].
pub fn to_plain_value_of(setting: &Setting, value: &str) -> Result<String, String> {
    plain_value(setting.name, setting.kind, value)
}

fn plain_value(setting_name: &str, kind: Kind, value: &str) -> Result<String, String> {
    let text = value.trim();
    if !text.starts_with(|c: char| c.is_ascii_digit() || c == '.') || text.parse::<f64>().is_ok() {
        return Ok(value.to_owned());
    }
    match Unit::of(setting_name) {
        Some(unit) => match unit.convert(text) {
            Ok(number) if kind == Kind::Int && number > i64::from(i32::MAX) => Err(format!(
                "`{setting_name}`: {text} is more than the maximum of {} {}",
                i32::MAX,
                unit.name()
            )),
            Ok(number) => Ok(number.to_string()),
            Err(error) => Err(format!("`{setting_name}`: {}", error.describe(text, unit))),
        },
        None if setting_name.ends_with("_rate") || setting_name.ends_with(".rate") => {
            Ok(without_per_second(text).to_owned())
        }
        None if setting_name.ends_with("_percentage") => Ok(text.trim_end_matches(['%', ' ']).to_owned()),
        None => Ok(value.to_owned()),
    }
}

impl Unit {
    /// Derives the unit from a setting's name.
    pub fn of(name: &str) -> Option<Self> {
        let ends_with_any = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        if ends_with_any(&["bytes.per.second", "throttled.rate", "_byte_rate"]) {
            return Some(Self::BytesPerSecond);
        }
        let sizes =
            ["buffer.size", "receive.size", "cache.size", "chunk.size", "part.size", "prefetch.max.size"];
        let mut words = name.split(['.', '_']);
        if words.clone().any(|word| word == "bytes") || ends_with_any(&sizes) {
            return Some(Self::Bytes);
        }
        match words.next_back()? {
            "us" => Some(Self::Microseconds),
            "ms" | "millis" | "relogin" => Some(Self::Milliseconds),
            "secs" | "seconds" => Some(Self::Seconds),
            "minutes" => Some(Self::Minutes),
            "hours" => Some(Self::Hours),
            _ => None,
        }
    }

    fn convert(self, text: &str) -> Result<i64, UnitError> {
        let time = |unit: u128| nanoseconds(text, unit).and_then(|total| divide_exactly(total, unit));
        let number = match self {
            Self::Bytes => u128::from(size(text)?),
            Self::BytesPerSecond => u128::from(size(without_per_second(text))?),
            Self::Microseconds => time(MICROSECOND)?,
            Self::Milliseconds => time(MILLISECOND)?,
            Self::Seconds => time(SECOND)?,
            Self::Minutes => time(MINUTE)?,
            Self::Hours => time(HOUR)?,
        };
        i64::try_from(number).map_err(|_| UnitError::TooLarge)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::BytesPerSecond => "bytes per second",
            Self::Microseconds => "microseconds",
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
            Self::Hours => "hours",
        }
    }
}

/// Why a text is not a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnitError {
    Malformed,
    TooLarge,
    Inexact,
}

impl UnitError {
    fn describe(self, text: &str, unit: Unit) -> String {
        let text = text.trim();
        match (self, unit) {
            (Self::TooLarge, _) => format!("{text} is too large"),
            (Self::Inexact, _) => format!("{text} is not a whole number of {}", unit.name()),
            (Self::Malformed, Unit::Bytes) => {
                format!("`{text}` is not a size such as 512M or 1.5 GiB; the units are {SIZE_UNITS}")
            }
            (Self::Malformed, Unit::BytesPerSecond) => {
                format!("`{text}` is not a rate such as 10MB/s or 1.5 GiB/s; the units are {SIZE_UNITS}")
            }
            (Self::Malformed, _) => {
                format!(
                    "`{text}` is not a duration such as 1.5s, 1h30m or 7 days; the units are {TIME_UNITS}"
                )
            }
        }
    }
}

/// A non-negative decimal number: `digits / scale`.
#[derive(Clone, Copy, Debug)]
struct Decimal {
    digits: u128,
    scale: u128,
}

impl Decimal {
    /// Splits off the number at the start of `text`. Underscores may group its digits.
    fn split(text: &str) -> Result<(Self, &str), UnitError> {
        let end = text.find(|c: char| !(c.is_ascii_digit() || c == '_' || c == '.')).unwrap_or(text.len());
        let (number, rest) = text.split_at(end);
        let number = number.replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((number.as_str(), ""));
        if fraction.contains('.') || (whole.is_empty() && fraction.is_empty()) {
            return Err(UnitError::Malformed);
        }
        let digits = format!("{whole}{fraction}").parse::<u128>().map_err(|_| UnitError::TooLarge)?;
        let scale = u32::try_from(fraction.len()).ok().and_then(|places| 10_u128.checked_pow(places));
        Ok((Self { digits, scale: scale.ok_or(UnitError::Inexact)? }, rest.trim_start()))
    }

    fn times(self, factor: u128) -> Result<u128, UnitError> {
        divide_exactly(self.digits.checked_mul(factor).ok_or(UnitError::TooLarge)?, self.scale)
    }
}

fn divide_exactly(dividend: u128, divisor: u128) -> Result<u128, UnitError> {
    let quotient = dividend / divisor;
    if quotient * divisor == dividend { Ok(quotient) } else { Err(UnitError::Inexact) }
}

fn without_per_second(text: &str) -> &str {
    let stripped = ["/s", "/sec", "/second"].iter().find_map(|suffix| text.strip_suffix(*suffix));
    stripped.unwrap_or(text).trim_end()
}

fn size(text: &str) -> Result<u64, UnitError> {
    let (number, suffix) = Decimal::split(text)?;
    // `m` is also minutes, and milli in Kubernetes. `Mb` is megabits.
    if ["m", "Kb", "Mb", "Gb", "Tb"].contains(&suffix) {
        return Err(UnitError::Malformed);
    }
    let bytes = match factor_of(suffix, SIZES)? {
        1 => number.times(1)?,
        factor => number.digits.checked_mul(factor).ok_or(UnitError::TooLarge)? / number.scale,
    };
    u64::try_from(bytes).map_err(|_| UnitError::TooLarge)
}

/// Adds up the parts of a duration, whose units must get smaller from left to right.
fn nanoseconds(text: &str, bare_number_unit: u128) -> Result<u128, UnitError> {
    let (first, after_first) = Decimal::split(text)?;
    if after_first.is_empty() {
        return first.times(bare_number_unit);
    }
    let (mut rest, mut total, mut previous) = (text, 0_u128, u128::MAX);
    while !rest.is_empty() {
        let (number, after) = Decimal::split(rest)?;
        let (suffix, after) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        let factor = factor_of(suffix, TIMES)?;
        // `M` is also months, and mebibytes.
        if suffix == "M" || factor >= previous {
            return Err(UnitError::Malformed);
        }
        total = total.checked_add(number.times(factor)?).ok_or(UnitError::TooLarge)?;
        previous = factor;
        rest = after.trim_start();
    }
    Ok(total)
}

fn factor_of(suffix: &str, units: &[(&[&str], u128)]) -> Result<u128, UnitError> {
    let found = units.iter().find(|(names, _)| names.iter().any(|name| name.eq_ignore_ascii_case(suffix)));
    found.map(|(_, factor)| *factor).ok_or(UnitError::Malformed)
}

const SIZE_UNITS: &str = "B, kB, MB, GB, TB (decimal) and K, M, G, T or KiB, MiB, GiB, TiB (binary)";
const TIME_UNITS: &str = "us, ms, s, m, h, d and w";

const SIZES: &[(&[&str], u128)] = &[
    (&["", "B", "byte", "bytes"], 1),
    (&["kB", "kilobyte", "kilobytes"], 1000),
    (&["MB", "megabyte", "megabytes"], 1_000_000),
    (&["GB", "gigabyte", "gigabytes"], 1_000_000_000),
    (&["TB", "terabyte", "terabytes"], 1_000_000_000_000),
    (&["PB"], 1_000_000_000_000_000),
    (&["K", "Ki", "KiB"], 1 << 10),
    (&["M", "Mi", "MiB"], 1 << 20),
    (&["G", "Gi", "GiB"], 1 << 30),
    (&["T", "Ti", "TiB"], 1 << 40),
    (&["P", "Pi", "PiB"], 1 << 50),
];

const MICROSECOND: u128 = 1000;
const MILLISECOND: u128 = 1000 * MICROSECOND;
const SECOND: u128 = 1000 * MILLISECOND;
const MINUTE: u128 = 60 * SECOND;
const HOUR: u128 = 60 * MINUTE;

const TIMES: &[(&[&str], u128)] = &[
    (&["ns", "nsec", "nanosecond", "nanoseconds"], 1),
    (&["us", "\u{b5}s", "\u{3bc}s", "usec", "micros", "microsecond", "microseconds"], MICROSECOND),
    (&["ms", "msec", "millis", "millisecond", "milliseconds"], MILLISECOND),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["m", "min", "mins", "minute", "minutes"], MINUTE),
    (&["h", "hr", "hrs", "hour", "hours"], HOUR),
    (&["d", "day", "days"], 24 * HOUR),
    (&["w", "week", "weeks"], 7 * 24 * HOUR),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_is_derived_from_the_name() {
        let check = |name: &str, unit| assert_eq!(Unit::of(name), unit, "{name}");
        check("log.segment.bytes", Some(Unit::Bytes));
        check("log.cleaner.dedupe.buffer.size", Some(Unit::Bytes));
        check("metadata.log.max.record.bytes.between.snapshots", Some(Unit::Bytes));
        check("tail_cache_bytes", Some(Unit::Bytes));
        check("producer_byte_rate", Some(Unit::BytesPerSecond));
        check("leader.replication.throttled.rate", Some(Unit::BytesPerSecond));
        check("log.cleaner.io.max.bytes.per.second", Some(Unit::BytesPerSecond));
        check("spin_us", Some(Unit::Microseconds));
        check("log.retention.ms", Some(Unit::Milliseconds));
        check("log.retention.minutes", Some(Unit::Minutes));
        check("log.roll.hours", Some(Unit::Hours));
        check("quota.window.size.seconds", Some(Unit::Seconds));
        check("num.partitions", None);
        check("group.max.size", None);
        check("leader.replication.throttled.replicas", None);
    }

    #[test]
    fn sizes() {
        let valid: [(&[&str], u64); 7] = [
            (&["512M", "512Mi", "512MiB", " 512 mib ", "0.5G", ".5g", "524288k", "536870912"], 512 << 20),
            (&["1.5 GiB", "1536 MiB"], 3 << 29),
            (&["10MB", "10mb", "10_000 kB", "10000KB", "0.01 GB", "10_000_000"], 10_000_000),
            (&["2T", "2 TiB"], 2 << 40),
            (&["2 TB"], 2_000_000_000_000),
            (&["7", "7B", "7 bytes"], 7),
            (&["0", "0G"], 0),
        ];
        for (texts, bytes) in valid {
            for text in texts {
                assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
                assert_eq!(parse_byte_rate(text), Ok(bytes), "{text}");
                assert_eq!(parse_byte_rate(&format!("{text}/s")), Ok(bytes), "{text}");
            }
        }
        for text in ["", "-1", "MiB", "5m", "1,5G", "1.2.3M", "5 MiBs", "five MiB", "10Mb", "1G5M", "1MB/s"] {
            assert!(parse_bytes(text).unwrap_err().ends_with(SIZE_UNITS), "{text}");
        }
        assert_eq!((parse_bytes("0.1K"), parse_bytes("1.2 GiB")), (Ok(102), Ok(1_288_490_188)));
        assert_eq!(parse_bytes("1.5").unwrap_err(), "1.5 is not a whole number of bytes");
        assert_eq!(parse_bytes("16384 PiB").unwrap_err(), "16384 PiB is too large");
        assert!(parse_bytes(&"9".repeat(50)).unwrap_err().ends_with("is too large"));
    }

    #[test]
    fn durations() {
        let parse = |text: &str| parse_duration(text, Duration::from_secs(1));
        let valid: [(&[&str], Duration); 5] = [
            (&["50us", "50 \u{b5}s", "0.05ms", "50000ns"], Duration::from_micros(50)),
            (&["1.5", "1.5s", "1500 ms", "1s500ms"], Duration::from_millis(1500)),
            (&["1h30m", "1h 30min", "90 minutes", "1.5H", "5400"], Duration::from_secs(5400)),
            (&["7d", "7 days", "1 Week", "168h"], Duration::from_secs(604_800)),
            (&["0", "0s"], Duration::ZERO),
        ];
        for (texts, duration) in valid {
            for text in texts {
                assert_eq!(parse(text), Ok(duration), "{text}");
            }
        }
        for text in ["", "-1s", "h", "1h30", "30m1h", "1m1m", "1M", "1 month", "1,5h", "1h-", "5 MiB"] {
            assert!(parse(text).unwrap_err().ends_with(TIME_UNITS), "{text}");
        }
        assert_eq!(parse("99999999999w").unwrap_err(), "99999999999w is too large");
    }

    #[test]
    fn values_become_plain_numbers() {
        let check = |name, text, plain: &str| assert_eq!(to_plain_value(name, text).as_deref(), Ok(plain));
        check("segment.bytes", "64 MiB", "67108864");
        check("segment.bytes", "1_000 kB", "1000000");
        check("retention.ms", "7d", "604800000");
        check("retention.ms", "90 s", "90000");
        check("log.retention.hours", "7 days", "168");
        check("quota.window.size.seconds", "1min", "60");
        check("spin_us", "0.05ms", "50");
        check("producer_byte_rate", "10MB/s", "10000000");
        check("connection_creation_rate", "5/s", "5");
        check("request_percentage", "12.5%", "12.5");
        for unchanged in ["-1", "5", "1.5", "1e9", "", "none", "${env:RETENTION}"] {
            check("retention.ms", unchanged, unchanged);
        }
        check("ssl.key.password", " 5m ", " 5m ");

        let check = |name: &str, text: &str, reason: &str| {
            assert_eq!(to_plain_value(name, text), Err(format!("`{name}`: {text} is {reason}")));
        };
        check("log.retention.hours", "90min", "not a whole number of hours");
        check("retention.ms", "50us", "not a whole number of milliseconds");
        check("retention.bytes", "9999999 TiB", "too large");
        check("segment.bytes", "2G", "more than the maximum of 2147483647 bytes");
    }
}
