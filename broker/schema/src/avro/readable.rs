//! The values of logical types as JSON: decimals are exact numbers, and times are text in ISO 8601.
//!
//! A value that has no such form, such as a time beyond the end of a day, is `None`.

use chrono::{DateTime, Datelike, NaiveDate};

use super::graph::Logical;
use super::logical::SECONDS_PER_DAY;
use crate::framing::Guid;

pub(super) fn integer(logical: Logical, value: i64) -> Option<String> {
    match logical {
        Logical::Date => Some(format!("\"{}\"", date(value)?)),
        Logical::TimeOfDay { digits } => {
            logical.check_integer(value).is_ok().then(|| format!("\"{}\"", time(value, digits)))
        }
        Logical::Timestamp { digits, is_local } => {
            let day = SECONDS_PER_DAY * 10_i64.pow(digits);
            let (date, time) = (date(value.div_euclid(day))?, time(value.rem_euclid(day), digits));
            Some(format!("\"{date}T{time}{}\"", if is_local { "" } else { "Z" }))
        }
        _ => None,
    }
}

pub(super) fn bytes(logical: Logical, bytes: &[u8]) -> Option<String> {
    match logical {
        Logical::FixedUuid => Some(format!("\"{}\"", Guid(bytes.try_into().ok()?))),
        Logical::Decimal { scale, .. } => decimal(bytes, scale as usize),
        _ => None,
    }
}

fn date(days_since_1970: i64) -> Option<NaiveDate> {
    let date = DateTime::from_timestamp(days_since_1970.checked_mul(SECONDS_PER_DAY)?, 0)?.date_naive();
    (0..=9999).contains(&date.year()).then_some(date)
}

fn time(units: i64, digits: u32) -> String {
    let (seconds, fraction) = (units / 10_i64.pow(digits), units % 10_i64.pow(digits));
    let width = digits as usize;
    format!("{:02}:{:02}:{:02}.{fraction:0width$}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Takes a big-endian integer in two's complement.
fn decimal(bytes: &[u8], scale: usize) -> Option<String> {
    if bytes.len() > DECIMAL_BYTES_MAX || scale > SCALE_MAX {
        return None;
    }
    let is_negative = *bytes.first()? >= 0x80;
    // The magnitude in groups of nine digits, the lowest first.
    let mut groups: Vec<u64> = vec![0];
    for (index, byte) in bytes.iter().enumerate() {
        let mut carry =
            if is_negative { u64::from(!byte) + u64::from(index + 1 == bytes.len()) } else { (*byte).into() };
        for group in &mut groups {
            let sum = *group * 256 + carry;
            (*group, carry) = (sum % 1_000_000_000, sum / 1_000_000_000);
        }
        groups.extend((carry > 0).then_some(carry));
    }
    let digits: String = groups.iter().rev().map(|it| format!("{it:09}")).collect();
    let digits = format!("{:0>1$}", digits.trim_start_matches('0'), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    Some(format!(
        "{}{whole}{}{fraction}",
        if is_negative { "-" } else { "" },
        if scale > 0 { "." } else { "" }
    ))
}

/// The conversion takes quadratic time. Both limits allow PostgreSQL's 1,000 digits.
const DECIMAL_BYTES_MAX: usize = 512;
const SCALE_MAX: usize = 1_000;
