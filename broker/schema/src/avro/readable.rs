//! The values of logical types as JSON: decimals are exact numbers, and times are text in ISO 8601.
//!
//! A value that has no such form, such as a time beyond the end of a day, is written as its underlying type.

use chrono::{DateTime, Datelike, NaiveDate};

use super::decimal::{self, Numeral};
use super::graph::Logical;
use super::logical::SECONDS_PER_DAY;
use crate::framing::Guid;
use crate::json_text::Json;

pub(super) fn print_integer(logical: Logical, value: i64) -> Option<String> {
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

pub(super) fn parse_integer(logical: Logical, text: &str) -> Option<i64> {
    match logical {
        Logical::Date => Some(instant(&format!("{text}T00:00:00Z"), 0)? / SECONDS_PER_DAY),
        Logical::TimeOfDay { digits } => instant(&format!("1970-01-01T{text}Z"), digits),
        Logical::Timestamp { digits, is_local: true } => instant(&format!("{text}Z"), digits),
        Logical::Timestamp { digits, is_local: false } => instant(text, digits),
        _ => None,
    }
}

pub(super) fn print_bytes(logical: Logical, bytes: &[u8]) -> Option<String> {
    match logical {
        Logical::FixedUuid => Some(format!("\"{}\"", Guid(bytes.try_into().ok()?))),
        Logical::Decimal { scale, .. } => decimal::print(bytes, scale as usize),
        _ => None,
    }
}

/// `size` is that of a fixed type.
pub(super) fn parse_bytes(logical: Logical, value: &Json, size: Option<usize>) -> Option<Vec<u8>> {
    match (logical, value) {
        (Logical::FixedUuid, Json::String(text)) => Some(Guid::parse(text)?.0.into()),
        (Logical::Decimal { precision, scale }, Json::Number(text) | Json::String(text)) => {
            Numeral::parse(text)?.to_bytes(precision, scale, size)
        }
        _ => None,
    }
}

/// Describes what the functions above parse.
pub(super) fn expectation(logical: Logical) -> String {
    match logical {
        Logical::Uuid | Logical::FixedUuid => "a UUID of 36 characters".to_owned(),
        Logical::Decimal { precision, scale } => {
            format!(
                "a number with at most {} digits before the point and {scale} after it",
                precision - scale
            )
        }
        Logical::Date => "a date such as \"2026-01-31\"".to_owned(),
        Logical::TimeOfDay { digits } => format!("a time such as \"{}\"", time(0, digits)),
        Logical::Timestamp { digits, is_local: true } => {
            format!("a time without an offset, such as \"2026-01-31T{}\"", time(0, digits))
        }
        Logical::Timestamp { digits, is_local: false } => {
            format!("a time with an offset, such as \"2026-01-31T{}Z\"", time(0, digits))
        }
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

/// Counts the units since 1970. Refuses what they cannot express: a finer fraction, or a leap second.
fn instant(rfc3339: &str, digits: u32) -> Option<i64> {
    let time = DateTime::parse_from_rfc3339(rfc3339).ok()?;
    let fraction = rfc3339.split_once('.').map_or("", |(_, it)| it).bytes().take_while(u8::is_ascii_digit);
    let nanos = time.timestamp_subsec_nanos();
    if nanos >= 1_000_000_000 || fraction.skip(digits as usize).any(|it| it != b'0') {
        return None;
    }
    let units =
        i128::from(time.timestamp()) * 10_i128.pow(digits) + i128::from(nanos / 10_u32.pow(9 - digits));
    units.try_into().ok()
}
