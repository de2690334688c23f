//! Times and durations as the values of flags.

use std::time::Duration;

pub use client::time::{now_ms, parse_time};
use settings::units::parse_duration;

/// Parses the time of a change that cannot be undone.
pub(crate) fn past_time(text: &str) -> Result<i64, String> {
    client::time::parse_past_time(text, now_ms())
}

/// Returns a parser of durations from `min` to `max`. A plain number is in seconds.
pub fn duration_within(
    min: &'static str,
    max: &'static str,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    let parse = |text: &str| parse_duration(text, Duration::from_secs(1));
    move |text| match parse(text)? {
        duration if (parse(min)?..=parse(max)?).contains(&duration) => Ok(duration),
        _ => Err(format!("it must be from {min} to {max}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_take_units_or_bare_seconds_within_their_limits() {
        let parse = duration_within("1 ms", "1 day");
        for (text, ms) in [("30", 30_000), ("500ms", 500), ("2m", 120_000), ("86400", 86_400_000)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)));
        }
        for text in ["0", "86401", "soon"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
