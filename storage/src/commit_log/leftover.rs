//! What the commit logs of earlier runs hold for one log: which of it to replay, and what is lost.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use protocol::ids::Uuid;

use super::earlier_file::EarlierFile;
use super::format::{FrameHeader, file_name};
use super::legacy::{Frame, LegacyFrames};
use super::region_scan::{FoundFrame, WriteOrder};
use super::source::{Place, Source};
use crate::Error;
use crate::lease::{CommitLogId, Lease, LeaseFiles, LeaseId};

/// A topic id and a partition index.
pub type LogKey = (Uuid, i32);

/// The frames of one log in any number of commit logs.
#[derive(Clone, Default)]
pub struct Leftover {
    runs: Vec<(Arc<Source>, Arc<Run>)>,
    legacy: Vec<LegacyFrames>,
}

/// Frames of one lease and leader epoch, each of which continues the one before.
pub(crate) struct Run {
    lease: LeaseId,
    pub(crate) leader_epoch: i32,
    pub(crate) follows: i64,
    pub(crate) end_offset: i64,
    /// Empty if the batches are corrupt.
    pub(crate) places: Vec<Place>,
    /// That of the last frame.
    order: WriteOrder,
    /// The frames may have overtaken a write that never completed. They are replayed if they continue the
    /// log, but say nothing about what was acknowledged.
    pub(super) is_unproven: bool,
}

/// Acknowledged records that a log lacks after its replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub first_offset: i64,
    /// `None` if any number of records from `first_offset` on may be lost, including none.
    pub last_offset: Option<i64>,
    pub cause: LossCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscardReason {
    #[error(
        "the log's files end before these offsets and are older than the commit log, as in a copy of a \
         running broker"
    )]
    Missing,
    #[error(
        "a later leader continued the log without these offsets, such as Apache Kafka started on these \
         files after a power loss"
    )]
    Superseded,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LossCause {
    #[error("{0}")]
    Discarded(DiscardReason),
    #[error("the commit log {0} is corrupt")]
    Corrupt(String),
    #[error("the commit log {0} is missing or blank")]
    Missing(String),
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last_offset {
            Some(last) => write!(f, "offsets {} to {last}: {}", self.first_offset, self.cause),
            None => write!(f, "any records from offset {} on: {}", self.first_offset, self.cause),
        }
    }
}

impl Leftover {
    pub(super) fn of_legacy_file(
        file: (usize, u64),
        salt: u64,
        frames: Vec<Frame>,
    ) -> BTreeMap<LogKey, Self> {
        let logs = LegacyFrames::by_log(file, salt, frames).into_iter();
        logs.map(|(key, frames)| (key, Self { runs: Vec::new(), legacy: vec![frames] })).collect()
    }

    pub fn merge(&mut self, other: Self) {
        self.runs.extend(other.runs);
        self.legacy.extend(other.legacy);
    }

    /// Drops the frames, once they are replayed or their replica is discarded. Versions 1 and 2 had no
    /// leases, so their files stay listed: each later replica of the partition must record that it needs none
    /// of them.
    pub fn clear(&mut self) {
        self.runs.clear();
        self.legacy.iter_mut().for_each(LegacyFrames::clear);
    }

    pub fn has_frames(&self) -> bool {
        !self.runs.is_empty() || self.legacy.iter().any(LegacyFrames::has_frames)
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty() && self.legacy.is_empty()
    }

    /// Whether the log needs this file, if it holds `lease` and has not been replayed.
    pub fn needs(&self, lease: Option<Lease>, file: &EarlierFile) -> bool {
        let is_named = |id: CommitLogId| file.id == Some(id);
        // A file of version 2 may revoke frames of the others, so they are removed together.
        (file.concerns_all_logs() && (file.is_legacy || lease.is_none_or(|it| it.is_held())))
            || (file.is_legacy && self.legacy.iter().any(LegacyFrames::has_frames))
            || lease.is_some_and(|it| it.commit_logs().any(is_named))
            || self.live_runs(lease).iter().any(|(source, _)| is_named(source.id))
    }

    /// The data directories that have frames of the log.
    pub fn dirs(&self) -> impl Iterator<Item = usize> {
        self.runs.iter().map(|(source, _)| source.dir).chain(self.legacy.iter().map(LegacyFrames::dir))
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &(Arc<Source>, Arc<Run>)> {
        self.runs.iter()
    }

    /// The frames of versions 1 and 2 to replay into a log in the data directory `dir`, in write order, and
    /// the salt to record afterwards.
    pub(crate) fn legacy_frames(&self, dir: usize, files: &LeaseFiles) -> (Vec<Frame>, Option<u64>) {
        LegacyFrames::unreplayed(&self.legacy, dir, files)
    }

    /// The lease whose frames count, given the one in the log's directory.
    pub(crate) fn live_lease(&self, found: Option<Lease>) -> Option<Lease> {
        let admitted = self.runs.iter().filter(|(_, run)| found.is_none_or(|it| it.admits(run.lease)));
        // Without a lease in the directory, the frames may be of several replicas. The last one counts.
        let age = |source: &Source, run: &Run| (found.map_or(source.id.number, |_| 0), run.lease);
        let latest = admitted.max_by_key(|(source, run)| age(source, run));
        let Some(id) = latest.map(|(_, run)| run.lease) else { return found };
        let sources = self.runs.iter().filter(|(_, run)| run.lease == id).map(|(source, _)| source.id);
        Some(found.filter(|it| it.id == id).unwrap_or(Lease::released(id)).with(sources))
    }

    /// The runs that count, by offset.
    pub(crate) fn live_runs(&self, found: Option<Lease>) -> Vec<(&Source, &Run)> {
        let live = self.live_lease(found).filter(Lease::is_held).map(|lease| lease.id);
        let runs = self.runs.iter().filter(|(_, run)| Some(run.lease) == live);
        let mut runs: Vec<_> = runs.map(|(source, run)| (&**source, &**run)).collect();
        runs.sort_by_key(|(_, run)| run.follows);
        runs
    }

    /// What a log whose segments end at `end_offset` lacks after a replay. `found` is the lease in its
    /// directory, and `files` are all commit logs of its node. Fails if one that it needs is unreadable.
    pub fn loss(
        &self,
        found: Option<Lease>,
        files: &[EarlierFile],
        mut end_offset: i64,
    ) -> Result<Option<Loss>, Error> {
        let Some(lease) = self.live_lease(found).filter(Lease::is_held) else {
            // A log has a lease file before its first frame. After a rollback, it keeps its released lease.
            let is_concerned = |file: &&EarlierFile| {
                file.concerns_all_logs() && end_offset > 0 && (found.is_none() || file.is_legacy)
            };
            let Some(file) = files.iter().find(is_concerned) else { return Ok(None) };
            file.error.clone().map_or(Ok(()), Err)?;
            let cause = LossCause::Corrupt(file.name.clone());
            return Ok(Some(Loss { first_offset: end_offset, last_offset: None, cause }));
        };
        let (mut runs, has_lost_directory) = (self.live_runs(found), found.is_none() && end_offset == 0);
        for (_, run) in runs.iter().filter(|(_, run)| !run.places.is_empty()) {
            if run.follows <= end_offset {
                end_offset = end_offset.max(run.end_offset);
            }
        }
        runs.retain(|(_, run)| !run.is_unproven);
        let loss = |last_offset, cause| Some(Loss { first_offset: end_offset, last_offset, cause });
        // Every file is checked, because an unreadable one is an error even if the other has a loss.
        let gaps = lease.commit_logs().map(|id| unknown_gap(id, &runs, files));
        if let Some(cause) = gaps.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().next() {
            return Ok(loss(None, cause));
        }
        let acknowledged = runs.iter().map(|(_, run)| run.end_offset).max().filter(|it| *it > end_offset);
        let corrupt =
            files.iter().find(|it| it.id.is_some_and(|id| lease.names(id)) && !it.corruption.is_empty());
        let cause = corrupt.map_or(LossCause::Discarded(DiscardReason::Missing), |file| {
            LossCause::Corrupt(file.name.clone())
        });
        // Frames from offset 0 on do not show what was written directly after them.
        let is_complete = acknowledged.is_none() && !has_lost_directory;
        Ok(if is_complete { None } else { loss(acknowledged.map(|it| it - 1), cause) })
    }
}

/// Why the commit log `id` may lack frames of a log that follow all its `runs`, if it may.
fn unknown_gap(
    id: CommitLogId,
    runs: &[(&Source, &Run)],
    files: &[EarlierFile],
) -> Result<Option<LossCause>, Error> {
    let name = file_name(id.core, id.number);
    let Some(file) = files.iter().find(|file| file.id == Some(id)) else {
        let namesake = files.iter().find(|file| file.name == name && file.concerns_all_logs());
        namesake.and_then(|file| file.error.clone()).map_or(Ok(()), Err)?;
        return Ok(Some(if namesake.is_some() {
            LossCause::Corrupt(name)
        } else {
            LossCause::Missing(name)
        }));
    };
    file.error.clone().map_or(Ok(()), Err)?;
    // A frame that was written after a hole shows what the log had in it.
    let in_file = runs.iter().filter(|(source, _)| source.id == id);
    let last_written = in_file.map(|(_, run)| run.order).max().unwrap_or_default();
    Ok(file.holes.iter().any(|hole| hole.before > last_written).then_some(LossCause::Corrupt(name)))
}

/// Collects the runs of one file.
#[derive(Default)]
pub(super) struct Runs(BTreeMap<LogKey, Vec<Run>>);

impl Runs {
    /// Ignores a corrupt frame, because it may belong to a write that never completed.
    pub(super) fn add(&mut self, frame: &FoundFrame<'_>) {
        let FoundFrame { header, position, leader_epoch, order, .. } = *frame;
        if frame.batches.is_none() {
            return;
        }
        let runs = self.0.entry((header.topic_id, header.partition)).or_default();
        let is_continued = |run: &Run| {
            (run.lease, run.leader_epoch, run.end_offset) == (header.lease, leader_epoch, header.follows)
        };
        if !runs.last().is_some_and(is_continued) {
            runs.push(Run { leader_epoch, ..Run::corrupt(&header) });
        }
        let run = runs.last_mut().expect("there is a run");
        run.places.push(Place::new(header.end_offset, position, header.bytes));
        (run.end_offset, run.order) = (header.end_offset, order.max(run.order));
    }

    pub(super) fn logs(&self) -> usize {
        self.0.len()
    }

    /// Marks the runs without a frame whose position `is_in_sequence`. Call before [`Self::add_corrupt`].
    pub(super) fn mark_unproven(&mut self, is_in_sequence: impl Fn(u64) -> bool) {
        for run in self.0.values_mut().flatten() {
            run.is_unproven = !run.places.iter().any(|it| is_in_sequence(it.position()));
        }
    }

    /// Call after all intact frames were added.
    pub(super) fn add_corrupt(&mut self, header: &FrameHeader) {
        self.0.entry((header.topic_id, header.partition)).or_default().push(Run::corrupt(header));
    }

    pub(super) fn finish(self, source: &Arc<Source>) -> BTreeMap<LogKey, Leftover> {
        let shared = |mut run: Run| {
            run.places.shrink_to_fit();
            (Arc::clone(source), Arc::new(run))
        };
        let leftover =
            |runs: Vec<Run>| Leftover { runs: runs.into_iter().map(shared).collect(), legacy: Vec::new() };
        self.0.into_iter().map(|(key, runs)| (key, leftover(runs))).collect()
    }
}

impl Run {
    fn corrupt(header: &FrameHeader) -> Self {
        let FrameHeader { lease, follows, end_offset, .. } = *header;
        Self {
            lease,
            leader_epoch: -1,
            follows,
            end_offset,
            places: Vec::new(),
            order: WriteOrder::default(),
            is_unproven: false,
        }
    }
}
