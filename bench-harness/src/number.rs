//! Formats numbers for display, and parses durations and sizes.

use chrono::DateTime;

/// Formats a value with about three significant digits and thousands separators.
pub(crate) fn plain(value: f64) -> String {
    let size = value.abs();
    let decimals = match size {
        _ if !value.is_finite() => return "–".to_owned(),
        _ if size >= 100.0 || size == 0.0 => 0,
        _ if size >= 10.0 => 1,
        _ if size >= 1.0 => 2,
        _ => 3,
    };
    grouped(&format!("{value:.decimals$}"))
}

/// Formats an integer with thousands separators.
pub(crate) fn integer(value: u64) -> String {
    grouped(&value.to_string())
}

/// Formats a count with a noun, such as "1 topic" or "2 topics".
pub(crate) fn with_noun(count: u32, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", integer(count.into()))
}

fn grouped(text: &str) -> String {
    let (sign, rest) = text.split_at(usize::from(text.starts_with('-')));
    let (digits, fraction) = rest.split_at(rest.find('.').unwrap_or(rest.len()));
    let groups = Vec::from_iter(digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy));
    format!("{sign}{}{fraction}", groups.join(","))
}

/// Formats microseconds in a suitable unit, for plot axes.
pub(crate) fn time(us: f64) -> String {
    let (value, unit) = match us {
        _ if us >= 999_999.5 => (us / 1e6, "s"),
        _ if us >= 999.9995 => (us / 1e3, "ms"),
        _ if us >= 0.999_999_5 => (us, "µs"),
        _ => (us * 1e3, "ns"),
    };
    format!("{} {unit}", short(value))
}

/// Formats microseconds in a suitable unit, rounded to three significant digits.
pub(crate) fn rounded_time(us: f64) -> String {
    if us <= 0.0 || !us.is_finite() {
        return "–".to_owned();
    }
    let step = 10f64.powf(us.log10().floor() - 2.0);
    time((us / step).round() * step)
}

/// Formats a count with a k or M suffix, for plot axes.
pub(crate) fn count(value: f64) -> String {
    match value {
        _ if value >= 1e6 => format!("{} M", short(value / 1e6)),
        _ if value >= 1e4 => format!("{} k", short(value / 1e3)),
        _ => short(value),
    }
}

/// Formats a Unix timestamp in milliseconds as a UTC date and time.
pub(crate) fn date(ms: i64) -> String {
    let time = DateTime::from_timestamp(ms.div_euclid(1000), 0);
    time.map_or_else(|| format!("{ms} ms since 1970"), |time| time.to_string())
}

fn short(value: f64) -> String {
    let text = format!("{value:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Parses a duration into seconds: `10s`, `500ms`, `2m`, `1 hour`, `7 days`, or a plain number of seconds.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "us" => 1e-6,
        "ms" => 1e-3,
        "" | "s" | "sec" | "second" | "seconds" => 1.0,
        "m" | "min" | "minute" | "minutes" => 60.0,
        "h" | "hour" | "hours" => 3_600.0,
        "d" | "day" | "days" => 86_400.0,
        unit => return Err(format!("unknown unit {unit:?}: expected us, ms, s, m, h or d")),
    };
    let number: f64 =
        digits.trim_end().parse().map_err(|_| format!("{text:?} is not a duration such as 10s"))?;
    match (0.0..=SECONDS_MAX).contains(&(number * unit)) {
        true => Ok(number * unit),
        false => Err("the duration must be between 0 and 30 days".into()),
    }
}

/// 30 days.
const SECONDS_MAX: f64 = 2_592_000.0;

/// Parses a size into whole bytes. The units are the broker's: `1MB` is decimal, and `1M` is `1MiB`.
pub(crate) fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    T::try_from(size(text, 1.0)? as u64).map_err(|_| format!("{text} is too large"))
}

/// Parses a size into whole MiB, which a plain number counts.
pub(crate) fn mebibytes(text: &str) -> Result<u64, String> {
    Ok(size(text, f64::from(1 << 20))? as u64)
}

/// Parses a size into GiB, which a plain number counts.
pub(crate) fn gibibytes(text: &str) -> Result<f64, String> {
    size(text, f64::from(1 << 30))
}

fn size(text: &str, unit_bytes: f64) -> Result<f64, String> {
    let invalid = || format!("{text:?} is not a size such as 512M, 1.5 GiB or 10MB");
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let number = digits.trim().parse::<f64>().ok().filter(|it| it.is_finite() && *it >= 0.0);
    let suffix = text[digits.len()..].to_ascii_uppercase();
    let power = "KMGT".chars().zip(1..).find(|(prefix, _)| suffix.starts_with(*prefix)).map(|it| it.1);
    let factor = match (power, suffix.get(1..)) {
        _ if suffix.is_empty() => unit_bytes,
        _ if suffix == "B" => 1.0,
        (Some(power), Some("" | "I" | "IB")) => 1024_f64.powi(power),
        (Some(power), Some("B")) => 1000_f64.powi(power),
        _ => return Err(invalid()),
    };
    Ok(number.ok_or_else(invalid)? * factor / unit_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let check = |value: f64, expected: &str| assert_eq!(plain(value), expected);
        check(0.0, "0");
        check(0.12345, "0.123");
        check(1.2345, "1.23");
        check(12.345, "12.3");
        check(123.45, "123");
        check(1234.5, "1,234");
        check(1_234_567.0, "1,234,567");
        check(-1234.0, "-1,234");
        check(f64::NAN, "–");
        assert_eq!(
            (with_noun(1, "topic"), with_noun(1000, "topic")),
            ("1 topic".to_owned(), "1,000 topics".to_owned())
        );
        assert_eq!((integer(7), integer(1_234_567)), ("7".to_owned(), "1,234,567".to_owned()));
    }

    #[test]
    fn units_fit() {
        for (us, expected) in
            [(0.5, "500 ns"), (1.0, "1 µs"), (20.0, "20 µs"), (1000.0, "1 ms"), (5e6, "5 s")]
        {
            assert_eq!(time(us), expected);
        }
        for (value, expected) in [(0.0, "0"), (500.0, "500"), (20_000.0, "20 k"), (1_500_000.0, "1.5 M")] {
            assert_eq!(count(value), expected);
        }
    }

    #[test]
    fn times_are_rounded_to_three_digits() {
        for (us, expected) in
            [(41_234.0, "41.2 ms"), (999.6, "1 ms"), (0.0, "–"), (7.0, "7 µs"), (1e9, "1000 s")]
        {
            assert_eq!(rounded_time(us), expected);
        }
    }

    #[test]
    fn dates_follow_the_gregorian_calendar() {
        assert_eq!(date(0), "1970-01-01 00:00:00 UTC");
        assert_eq!(date(951_782_400_000), "2000-02-29 00:00:00 UTC");
        assert_eq!(date(1_709_251_199_999), "2024-02-29 23:59:59 UTC");
        assert_eq!(date(1_798_761_600_000), "2027-01-01 00:00:00 UTC");
        assert_eq!(date(-1000), "1969-12-31 23:59:59 UTC");
    }

    #[test]
    fn sizes_are_parsed_with_units() {
        for (text, expected) in [("4096", 4096), ("4k", 4096), ("512M", 1 << 29), ("1.5 GiB", 3 << 29)] {
            assert_eq!(bytes::<u32>(text), Ok(expected), "{text}");
        }
        assert_eq!((bytes::<u32>("10MB"), bytes::<u32>("7 B")), (Ok(10_000_000), Ok(7)));
        assert_eq!((mebibytes("256"), mebibytes("2Gi"), gibibytes("512M")), (Ok(256), Ok(2048), Ok(0.5)));
        for text in ["", "M", "-1", "NaN", "5 min", "4G"] {
            assert!(bytes::<u32>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_are_parsed_with_units() {
        for (text, s) in [("10s", 10.0), ("500ms", 0.5), ("2m", 120.0), ("1h", 3_600.0), ("1.5", 1.5)] {
            assert_eq!(seconds(text), Ok(s));
        }
        assert_eq!((seconds("7 days"), seconds("5 min")), (Ok(604_800.0), Ok(300.0)));
        for text in ["", "s", "10 parsecs", "-1s", "NaN", "infs"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
