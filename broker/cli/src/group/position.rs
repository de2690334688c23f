//! The options with which `group reset-offsets` specifies the new offsets.

use std::path::{Path, PathBuf};
use std::time::Duration;

use client::admin::groups::CommittedOffsets;
use client::admin::position::Position;
use client::time::is_compact_date;
use settings::units::parse_duration;

use super::offsets_file::{self, OffsetsByGroup};
use crate::failure::Failure;
use crate::selection::read_file;
use crate::time::{now_ms, past_time};

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(super) struct Target {
    /// The new position: beginning, end, OFFSET, -N (N before the end), or the first record at or after a
    /// time (2026-12-01, "10m ago", s@MS)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: Option<String>,
    /// Move the committed offsets forward by N, or backward if N is negative
    #[arg(long, visible_alias = "shift-by", value_name = "N", allow_hyphen_values = true)]
    shift: Option<i64>,
    /// Same as --to beginning
    #[arg(long)]
    to_earliest: bool,
    /// Same as --to end
    #[arg(long)]
    to_latest: bool,
    /// Keep the committed offsets, for --export; a partition without one goes to its end
    #[arg(long)]
    to_current: bool,
    /// Same as --to OFFSET
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Same as --to TIME, but as in Kafka 2026-12-01T10:00:00.000 is UTC rather than local time
    #[arg(long, value_name = "TIME", value_parser = datetime)]
    to_datetime: Option<i64>,
    /// Go back to the first record of the last DURATION: 90m, or PT1H30M as in Kafka
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    by_duration: Option<Duration>,
    /// Read the offsets from lines of TOPIC,PARTITION,OFFSET, as --export prints them
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topics", "partitions"])]
    from_file: Option<PathBuf>,
    /// Copy the committed offsets of another group
    #[arg(long, value_name = "GROUP")]
    to_group: Option<String>,
}

impl Target {
    /// Returns the offsets of `--from-file` by group: those of `group`, or of all groups for `None`.
    pub(super) fn file(&self, group: Option<&str>) -> Result<Option<OffsetsByGroup>, Failure> {
        self.from_file.as_deref().map(|path| read_offsets(path, group)).transpose()
    }

    /// Whether `--to` has a number that may be meant as a date, such as 20261201.
    pub(super) fn may_be_date(&self) -> bool {
        self.to.as_deref().is_some_and(is_compact_date)
    }

    /// Returns the position of the other options. `committed` fetches the offsets of another group.
    pub(super) fn position(
        &self,
        committed: impl FnOnce(&str) -> Result<CommittedOffsets, Failure>,
    ) -> Result<Position, Failure> {
        if let Some(text) = &self.to {
            return parse_position(text).map_err(|why| Failure::usage(format!("--to {text}: {why}")));
        }
        if let Some(other) = &self.to_group {
            return committed(other).map(Position::Listed);
        }
        let ago = self.by_duration.map(|it| now_ms().saturating_sub(it.as_millis() as i64));
        let position = (self.shift.map(Position::Shift))
            .or(self.to_offset.map(Position::At))
            .or(self.to_datetime.or(ago).map(Position::Since))
            .or(self.to_earliest.then_some(Position::Beginning))
            .or(self.to_latest.then_some(Position::BeforeEnd(0)));
        Ok(position.unwrap_or(Position::Current))
    }
}

fn parse_position(text: &str) -> Result<Position, String> {
    let number = |digits: &str| digits.parse::<i64>().ok().filter(|number| *number >= 0);
    let time = text.strip_prefix("s@").or(text.strip_prefix('@'));
    match (text, number(text), text.strip_prefix('-').and_then(number)) {
        ("beginning" | "earliest" | "start", ..) => Ok(Position::Beginning),
        ("end" | "latest", ..) => Ok(Position::BeforeEnd(0)),
        (_, Some(offset), _) => Ok(Position::At(offset)),
        (_, _, Some(count)) => Ok(Position::BeforeEnd(count)),
        _ => past_time(time.unwrap_or(text)).map(Position::Since).map_err(|why| {
            if why.starts_with("expected") && time.is_none() {
                format!("not beginning, end, OFFSET or -N; {why}")
            } else {
                why
            }
        }),
    }
}

fn datetime(text: &str) -> Result<i64, String> {
    // Kafka: a time without a zone is UTC.
    let is_clock = |time: &str| time.contains(':') && time.chars().all(|it| ".:0123456789".contains(it));
    let is_without_zone = text.split_once('T').is_some_and(|(_, time)| is_clock(time));
    past_time(&format!("{text}{}", if is_without_zone { "Z" } else { "" }))
}

/// Also accepts ISO 8601 durations of days, hours, minutes and seconds, such as `P1DT2H`.
fn duration(text: &str) -> Result<Duration, String> {
    let lower = text.to_ascii_lowercase();
    let plain = match lower.strip_prefix('p') {
        // Before the `T`, an `M` stands for months.
        Some(iso) if iso.split('t').next().is_some_and(|date| date.contains('m')) => {
            return Err("a month has no fixed length; write minutes as PT10M".to_owned());
        }
        Some(iso) => iso.replace('t', ""),
        None => text.to_owned(),
    };
    if !plain.ends_with(char::is_alphabetic) {
        return Err("expected a duration with a unit, such as 90m or PT1H30M".to_owned());
    }
    parse_duration(&plain, Duration::from_secs(1))
}

fn read_offsets(path: &Path, group: Option<&str>) -> Result<OffsetsByGroup, Failure> {
    offsets_file::parse(&read_file(path)?, group)
        .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW_YEAR_MS: i64 = 1_767_225_600_000;

    #[test]
    fn positions_are_offsets_or_times() {
        for (text, position) in [
            ("start", Position::Beginning),
            ("latest", Position::BeforeEnd(0)),
            ("42", Position::At(42)),
            ("-5", Position::BeforeEnd(5)),
            ("s@1767225600000", Position::Since(NEW_YEAR_MS)),
            ("2026-01-01T01:00:00+01:00", Position::Since(NEW_YEAR_MS)),
        ] {
            assert_eq!(parse_position(text), Ok(position), "{text}");
        }
        assert!(parse_position("e@1").is_err() && parse_position("soon").is_err());
        assert_eq!(datetime("2026-01-01T00:00:00.000"), Ok(NEW_YEAR_MS));
        assert_eq!(datetime("2026-01-01 00:00 UTC"), Ok(NEW_YEAR_MS));
        assert_eq!(datetime("2025-12-31T19:00:00.000-05:00"), Ok(NEW_YEAR_MS));
    }

    #[test]
    fn durations_may_use_the_iso_form() {
        for (text, seconds) in [("PT1H30M", 5_400), ("P1DT0H0M2S", 86_402), ("P2D", 172_800), ("90m", 5_400)]
        {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["P1M", "10", "P", "PT"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
