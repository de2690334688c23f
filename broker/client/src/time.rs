//! Points in time as people type them: `2026-12-26 10:00`, `10m ago`, `1766743200000`. Durations and sizes
//! are in `settings::units`.
#![allow(clippy::disallowed_methods, reason = "runs without a reactor, so it may read the clock")]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Datelike, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use settings::units::parse_duration;
use tz::TimeZone;

const EXPECTED: &str = "expected a time such as 2026-12-26, \"2026-12-26 10:00\", 2026-12-26T10:00:00Z, \
                        \"10m ago\", now, or milliseconds since 1970";
const DATE_TIME_FORMATS: [&str; 2] = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];
/// A filter tries to parse texts of any length.
const CALENDAR_TIME_BYTES_MAX: usize = 64;
/// How far the clock that a time was taken from may be ahead of this one.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;
/// 1980. Seconds since 1970, years and dates such as 202612261000 are below it.
const PLAUSIBLE_MS_MIN: i64 = 315_532_800_000;

/// Returns the milliseconds since 1970 that `text` stands for. A time without an offset is local time.
pub fn parse_time(text: &str, now_ms: i64) -> Result<i64, String> {
    parse_in_zone(text, now_ms, local_zone)
}

/// Like [`parse_time`], but refuses a local time, because a server's zone is not its caller's.
pub(crate) fn parse_time_without_zone(text: &str, now_ms: i64) -> Result<i64, String> {
    parse_in_zone(text, now_ms, || Err("write a time with an offset, such as 2026-12-26T10:00Z".to_owned()))
}

/// Like [`parse_time`], for a change that cannot be undone: refuses what [`check_past`] does. An early time
/// is accepted if it is spelled out.
pub fn parse_past_time(text: &str, now_ms: i64) -> Result<i64, String> {
    match parse_time(text, now_ms)? {
        time_ms if time_ms < PLAUSIBLE_MS_MIN && !is_number(text.trim()) => Ok(time_ms),
        time_ms => check_past(time_ms, now_ms).map(|()| time_ms),
    }
}

/// Refuses a time in the future, and a number that is too small to be meant as milliseconds.
pub fn check_past(time_ms: i64, now_ms: i64) -> Result<(), String> {
    let time = format_time(time_ms);
    match time_ms {
        1..PLAUSIBLE_MS_MIN => {
            Err(format!("as milliseconds since 1970, {time_ms} is {time}, which is implausible"))
        }
        _ if time_ms > now_ms + CLOCK_SKEW_MS_MAX => Err(format!("the time is in the future ({time})")),
        _ => Ok(()),
    }
}

/// Parses a date and a time with an offset from UTC, as in RFC 3339. A server accepts no other, because its
/// zone is not its caller's.
pub fn parse_time_with_offset(text: &str) -> Option<i64> {
    Some(CalendarTime::parse(text)?.instant()?.timestamp_millis())
}

/// A time as it was written.
#[derive(Clone, Copy)]
pub(crate) enum CalendarTime {
    Date(NaiveDate),
    Local(NaiveDateTime),
    WithOffset(DateTime<FixedOffset>),
}

impl CalendarTime {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // The parser would read 26-12-01 as a day of the year 26.
        if text.bytes().take(5).position(|it| it == b'-') != Some(4) {
            return None;
        }
        if let Ok(time) = DateTime::parse_from_rfc3339(text) {
            return Some(Self::WithOffset(time));
        }
        if text.len() > CALENDAR_TIME_BYTES_MAX {
            return None;
        }
        let text = text.to_ascii_lowercase().replace("utc", "z").replace('t', " ");
        if !text.contains(':') {
            return NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok().map(Self::Date);
        }
        DATE_TIME_FORMATS.iter().find_map(|format| {
            let with_offset =
                |_| DateTime::parse_from_str(&text, &format!("{format} %#z")).map(Self::WithOffset);
            NaiveDateTime::parse_from_str(&text, format).map(Self::Local).or_else(with_offset).ok()
        })
    }

    pub(crate) fn instant(self) -> Option<DateTime<FixedOffset>> {
        if let Self::WithOffset(time) = self { Some(time) } else { None }
    }

    /// Drops the offset. A date stands for its midnight.
    pub(crate) fn wall_clock(self) -> NaiveDateTime {
        match self {
            Self::Date(date) => date.and_time(NaiveTime::MIN),
            Self::Local(time) => time,
            Self::WithOffset(time) => time.naive_local(),
        }
    }
}

/// Whether the digits are a year of this century, alone or followed by a month, a day and so on.
pub fn is_compact_date(digits: &str) -> bool {
    let padding = "20000101000000000".get(digits.len()..).unwrap_or_default();
    let is_valid = NaiveDateTime::parse_from_str(&format!("{digits}{padding}"), "%Y%m%d%H%M%S%3f").is_ok();
    digits.starts_with("20") && matches!(digits.len(), 4 | 6 | 8 | 10 | 12 | 14 | 17) && is_valid
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC, to the second.
pub fn format_time(ms: i64) -> String {
    let time = DateTime::from_timestamp(ms / 1_000, 0).filter(|_| ms >= 0);
    time.map_or_else(|| "-".to_owned(), |time| format!("{time:?}"))
}

/// Returns the milliseconds since 1970.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

fn parse_in_zone(text: &str, now_ms: i64, zone: fn() -> Result<TimeZone, String>) -> Result<i64, String> {
    let (text, lower) = (text.trim(), text.trim().to_ascii_lowercase());
    if lower == "now" {
        return Ok(now_ms);
    }
    if is_number(text) {
        return since_epoch(text, now_ms);
    }
    let ago = match lower.strip_suffix("ago") {
        Some(ago) => Some(&text[..ago.len()]),
        None => ["-", "now-"].iter().find(|it| lower.starts_with(**it)).map(|it| &text[it.len()..]),
    };
    if let Some(ago) = ago.map(str::trim) {
        if !ago.ends_with(|last: char| last.is_alphabetic()) {
            return Err(format!("`{text}` has no unit; write for example \"10m ago\""));
        }
        // `M` may be months, unless it follows hours.
        let ago = if ago.contains(['h', 'H']) { ago.to_ascii_lowercase() } else { ago.to_owned() };
        let ago_ms = parse_duration(&ago, Duration::from_millis(1))?.as_millis();
        return Ok(now_ms.saturating_sub(ago_ms.try_into().unwrap_or(i64::MAX)).max(0));
    }
    // ListOffsets gives negative timestamps special meanings, and no record is older than 1970.
    calendar_time(text, zone).map(|ms| ms.max(0))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads milliseconds, except for numbers that are only plausible as something else.
fn since_epoch(digits: &str, now_ms: i64) -> Result<i64, String> {
    let number: i64 = digits.parse().map_err(|_| EXPECTED)?;
    match digits.len() {
        // The years 2001 to 2286 in seconds, as `date +%s` prints them, but early 1970 in milliseconds.
        10 if number * 1000 <= now_ms || !is_compact_date(digits) => Ok(number * 1000),
        8.. if is_compact_date(digits) => {
            let (year, month, day) = (&digits[..4], &digits[4..6], &digits[6..8]);
            let clock = if digits.len() > 8 { " HH:MM:SS" } else { "" };
            Err(format!("{digits} looks like a date; write {year}-{month}-{day}{clock}"))
        }
        16 | 19 if digits.starts_with('1') => {
            Err(format!("{digits} is finer than milliseconds; write {}", &digits[..13]))
        }
        _ => Ok(number),
    }
}

fn calendar_time(text: &str, zone: fn() -> Result<TimeZone, String>) -> Result<i64, String> {
    match CalendarTime::parse(text).ok_or(EXPECTED)? {
        CalendarTime::WithOffset(time) => Ok(time.timestamp_millis()),
        time => local_time(time.wall_clock(), &zone()?),
    }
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
            ("NOW-1H30M", TEN - HOUR * 3 / 2),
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
            ("now-6M", "`6M` is not a duration"),
            ("6M ago", "`6M` is not a duration"),
            ("-6mo", "not a duration"),
            ("6 months ago", "not a duration"),
            ("now-1y", "not a duration"),
            ("20261226", "write 2026-12-26"),
            ("2026122610", "write 2026-12-26 HH"),
            ("202612261000", "write 2026-12-26 HH"),
            ("20261226100000", "write 2026-12-26 HH"),
            ("20261226100000250", "write 2026-12-26 HH"),
            ("1798279200000000", "write 1798279200000"),
            ("2026-10-25 02:30", "skips or repeats"),
            ("2026-03-29 02:30", "skips or repeats"),
        ] {
            let error = in_berlin(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_past_time_is_neither_in_the_future_nor_a_small_number() {
        for text in ["now", "0", "1970-01-02 00:00Z", "99999d ago", "1798279200", "1798279230000"] {
            assert!(parse_past_time(text, TEN).is_ok(), "{text}");
        }
        for (text, expected) in [
            ("2026", "is 1970-01-01T00:00:02Z"),
            ("202612", "implausible"),
            ("261226100000", "implausible"),
            ("2026-12-26T10:02:00Z", "in the future (2026-12-26T10:02:00Z)"),
            ("2612261000", "in the future"),
            ("17982792000000", "in the future"),
        ] {
            let error = parse_past_time(text, TEN).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(check_past(TEN / 1000, TEN).is_err());
    }

    #[test]
    fn times_are_shown_in_utc() {
        assert_eq!([format_time(1_767_225_600_999), format_time(-1)], ["2026-01-01T00:00:00Z", "-"]);
    }
}
