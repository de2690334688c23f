//! Describes damage and repairs for the operator.

use protocol::messages::scrub_response::ScrubFinding;
use reactor::host;
use storage::format::{SegmentFile, segment_file_name};
use storage::log::LogIdentity;
use storage::repair::Replacement;
use storage::verify::Survey;

/// A segment with more places of damage is described by one finding.
const PLACES_MAX: usize = 8;

pub(super) fn of_survey(log: &LogIdentity, survey: &Survey) -> Vec<ScrubFinding> {
    of_segment(log, survey).into_iter().chain(survey.strays.iter().map(|it| of_stray(log, *it))).collect()
}

fn of_stray(log: &LogIdentity, base_offset: i64) -> ScrubFinding {
    new(log, segment_file_name(base_offset, SegmentFile::Log), "the log has no such segment".to_owned())
}

fn of_segment(log: &LogIdentity, survey: &Survey) -> Vec<ScrubFinding> {
    let file = segment_file_name(survey.segment.base_offset, SegmentFile::Log);
    let places = survey.damage.chunks(if survey.damage.len() > PLACES_MAX { usize::MAX } else { 1 });
    let damage = places.map(|places| {
        let (first, last) = (&places[0], &places[places.len() - 1]);
        let others = if places.len() > 1 {
            format!(", and in {} more places", places.len() - 1)
        } else {
            String::new()
        };
        let finding =
            new(log, file.clone(), format!("at byte {}: {}{others}", first.positions.start, first.found));
        match last.offsets.end > first.offsets.start {
            true => ScrubFinding {
                first_offset: first.offsets.start,
                last_offset: last.offsets.end - 1,
                ..finding
            },
            false => finding,
        }
    });
    damage
        .chain(survey.faults.iter().map(|it| new(log, it.name.clone(), it.corruption.to_string())))
        .collect()
}

/// Logs a repair, and returns what it has fixed.
pub(super) fn of_repair(log: &LogIdentity, survey: &Survey, replacement: &Replacement) -> Vec<ScrubFinding> {
    let file = segment_file_name(survey.segment.base_offset, SegmentFile::Log);
    let is_left = |it: &ScrubFinding| {
        replacement.damage.iter().any(|left| match left.offsets.is_empty() {
            true => it.first_offset < 0 && it.file == file,
            false => left.offsets.start <= it.last_offset && it.first_offset < left.offsets.end,
        })
    };
    let mut findings = of_segment(log, survey);
    findings.retain(|it| !is_left(it));
    for ScrubFinding { file, first_offset, last_offset, cause, .. } in &findings {
        match *first_offset >= 0 {
            true => {
                tracing::warn!(partition = %log, file, first_offset, last_offset, cause, "repaired damaged records")
            }
            false => tracing::warn!(partition = %log, file, cause, "rebuilt a damaged file"),
        }
    }
    for stray in replacement.strays.iter().map(|it| of_stray(log, *it)) {
        tracing::warn!(partition = %log, file = stray.file, "renamed a file that is no segment of the log to *.stray");
        findings.push(stray);
    }
    findings
}

pub(super) fn new(log: &LogIdentity, file: String, cause: String) -> ScrubFinding {
    let (topic, partition) = (log.topic.clone(), log.partition);
    ScrubFinding { topic, partition, file, cause, timestamp_ms: host().wall_ms(), ..ScrubFinding::default() }
}

pub(super) fn log_damage(finding: &ScrubFinding) {
    let ScrubFinding { topic, partition, file, first_offset, last_offset, cause, .. } = finding;
    let partition = format_args!("{topic}-{partition}");
    match *first_offset >= 0 {
        true => {
            tracing::error!(%partition, file, first_offset, last_offset, cause, "records are damaged on this replica")
        }
        false => tracing::warn!(%partition, file, cause, "a file is damaged on this replica"),
    }
}
