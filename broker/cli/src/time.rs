//! Points in time as people type them: `2026-12-26 10:00`, `10m ago`, `1766743200000`.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read the clock")]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use cluster::units::parse_duration;
use tz::TimeZone;

const EXPECTED: &str = "expected a time such as 2026-12-26, \"2026-12-26 10:00\", 2026-12-26T10:00:00Z, \
                        \"10m ago\", now, or milliseconds since 1970";
const DATE_TIME_FORMATS: [&str; 2] = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];

/// Returns the milliseconds since 1970 that `text` stands for. A time without an offset is local time.
pub fn parse_time(text: &str, now_ms: i64) -> Result<i64, String> {
    parse_in_zone(text, now_ms, local_zone)
}

/// Returns the milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

fn parse_in_zone(text: &str, now_ms: i64, zone: fn() -> Result<TimeZone, String>) -> Result<i64, String> {
    let text = text.trim().to_ascii_lowercase();
    if text == "now" {
        return Ok(now_ms);
    }
    if is_number(&text) {
        return since_epoch(&text);
    }
    let ago = text.strip_suffix("ago").or(text.strip_prefix('-')).or(text.strip_prefix("now-"));
    if let Some(ago) = ago.map(str::trim) {
        if !ago.ends_with(|last: char| last.is_alphabetic()) {
            return Err(format!("`{text}` has no unit; write for example \"10m ago\""));
        }
        let ago_ms = parse_duration(ago, Duration::from_millis(1))?.as_millis();
        return Ok(now_ms.saturating_sub(ago_ms.try_into().unwrap_or(i64::MAX)).max(0));
    }
    // ListOffsets gives negative timestamps special meanings, and no record is older than 1970.
    calendar_time(&text, zone).map(|ms| ms.max(0))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads milliseconds, except for numbers that are only plausible as something else.
fn since_epoch(digits: &str) -> Result<i64, String> {
    let number: i64 = digits.parse().map_err(|_| EXPECTED)?;
    match digits.len() {
        // The years 2001 to 2286 in seconds, as `date +%s` prints them, but early 1970 in milliseconds.
        10 => Ok(number * 1000),
        8 if digits.starts_with("20") && NaiveDate::parse_from_str(digits, "%Y%m%d").is_ok() => Err(format!(
            "{digits} looks like a date; write {}-{}-{}",
            &digits[..4],
            &digits[4..6],
            &digits[6..]
        )),
        16 | 19 if digits.starts_with('1') => {
            Err(format!("{digits} is finer than milliseconds; write {}", &digits[..13]))
        }
        _ => Ok(number),
    }
}

fn calendar_time(text: &str, zone: fn() -> Result<TimeZone, String>) -> Result<i64, String> {
    // The parser would read 26-12-01 as a day of the year 26.
    if text.find('-') != Some(4) {
        return Err(EXPECTED.to_owned());
    }
    let text = text.replace("utc", "z").replace('t', " ");
    for format in DATE_TIME_FORMATS {
        if let Ok(time) = DateTime::parse_from_str(&text, &format!("{format} %#z")) {
            return Ok(time.timestamp_millis());
        }
        if let Ok(time) = NaiveDateTime::parse_from_str(&text, format) {
            return local_time(time, &zone()?);
        }
    }
    let date = NaiveDate::parse_from_str(&text, "%Y-%m-%d").map_err(|_| EXPECTED)?;
    local_time(date.and_time(NaiveTime::MIN), &zone()?)
}

fn local_time(time: NaiveDateTime, zone: &TimeZone) -> Result<i64, String> {
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(|field| field as u8);
    let found = tz::DateTime::find(time.year(), month, day, hour, minute, second, 0, zone.as_ref())
        .map_err(|error| format!("cannot convert {time} from the local time zone: {error}"))?;
    let found = found.unique().ok_or_else(|| {
        format!("the local clock skips or repeats {time}; add an offset, such as Z or +01:00")
    })?;
    Ok(found.unix_time() * 1000 + i64::from(time.nanosecond() / 1_000_000))
}

/// Returns the zone that `TZ` names, or else the machine's. A machine without one, such as a container, is
/// on UTC.
fn local_zone() -> Result<TimeZone, String> {
    match std::env::var("TZ").as_deref() {
        Ok("" | "UTC" | "Etc/UTC") => Ok(TimeZone::utc()),
        Ok(name) => TimeZone::from_posix_tz(name)
            .map_err(|_| format!("the time zone TZ={name} is unknown; add an offset, such as Z or +01:00")),
        Err(_) => Ok(TimeZone::local().unwrap_or_else(|_| TimeZone::utc())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-26T10:00:00Z.
    const TEN: i64 = 1_798_279_200_000;
    const HOUR: i64 = 3_600_000;

    fn in_berlin(text: &str) -> Result<i64, String> {
        parse_in_zone(text, TEN, || Ok(TimeZone::from_posix_tz("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()))
    }

    #[test]
    fn times_are_read_as_people_mean_them() {
        for (text, expected) in [
            ("now", TEN),
            ("2026-12-26T10:00:00Z", TEN),
            ("2026-12-26T10:00:00.250Z", TEN + 250),
            ("2026-12-26T12:00:00+02:00", TEN),
            ("2026-12-26 05:00 -0500", TEN),
            ("2026-12-26 10:00 UTC", TEN),
            ("2026-12-26 10:00", TEN - HOUR),
            ("2026-12-26T10:00:00.007", TEN - HOUR + 7),
            ("2026-12-26", TEN - 11 * HOUR),
            ("2026-07-26 10:00", TEN - 153 * 24 * HOUR - 2 * HOUR),
            ("1970-01-01", 0),
            ("10m ago", TEN - 600_000),
            ("2 hours ago", TEN - 2 * HOUR),
            ("-10m", TEN - 600_000),
            ("now-1h", TEN - HOUR),
            ("99999d ago", 0),
            ("1798279200000", TEN),
            ("1798279200", TEN),
            ("7", 7),
        ] {
            assert_eq!(in_berlin(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn ambiguous_times_are_refused() {
        for (text, expected) in [
            ("", "expected a time"),
            ("26-12-01", "expected a time"),
            ("01/02/2026", "expected a time"),
            ("2026-02-30", "expected a time"),
            ("-1", "has no unit"),
            ("20261226", "write 2026-12-26"),
            ("1798279200000000", "write 1798279200000"),
            ("2026-10-25 02:30", "skips or repeats"),
            ("2026-03-29 02:30", "skips or repeats"),
        ] {
            let error = in_berlin(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
