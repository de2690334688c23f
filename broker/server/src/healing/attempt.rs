//! One step of a case, on the segment's core: an examination, or a repair of what that has found.

use std::rc::Rc;

use protocol::messages::scrub_response::ScrubFinding;
use reactor::host;
use storage::Error;
use storage::log::Log;
use storage::repair::{Outcome, Replacement, accept_gap, accept_gaps};
use storage::verify::{LogLayout, Survey};

use super::sources::Sources;
use super::{Healer, findings};
use crate::partition::Partition;
use crate::partition::history::Replaced;
use crate::partition::repair::FilesVersion;
use crate::placement::PartitionId;

/// How often a segment in use is given time to be sealed, before the whole replica is fetched instead.
const SEAL_WAITS_MAX: u32 = 12;
/// A segment with unreadable blocks is examined again after this many waits for a source at most, which take
/// about ten minutes.
const SOURCE_WAITS_MAX: u32 = 128;

pub(super) enum Verdict {
    /// Also if the segment is gone, or the whole log is offline.
    Intact,
    Damaged(Box<Diagnosis>, Vec<ScrubFinding>),
    Repaired(Vec<ScrubFinding>),
    Blocked(Option<Box<Diagnosis>>, Obstacle),
}

pub(super) struct Diagnosis {
    survey: Survey,
    /// Its findings hold until this changes.
    version: FilesVersion,
    seal_waits: u32,
    is_outdated: bool,
    tried: Tried,
}

/// What outlasts an examination.
#[derive(Clone, Copy, Default)]
struct Tried {
    /// A repair has failed to fit.
    has_misfit: bool,
    has_stepped_down: bool,
    source_waits: u32,
    /// A repair is pointless until a source has this offset.
    lacking_offset: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the log is busy")]
    Busy,
    /// It ends when the disk completes or fails what it is doing.
    #[error("the log's files are being replaced, or its disk hangs")]
    Unsettled,
    #[error("the log has failed, and stays unchanged until the broker is started again")]
    Fenced,
    #[error("no other replica has these records intact; start any that are down")]
    Unavailable,
    #[error("it cannot be repaired in place, and no other replica is in sync to take over")]
    Misfit,
    #[error("{0}")]
    Failure(Error),
}

struct Attempt<'a> {
    healer: &'a Healer,
    partition: Rc<Partition>,
    log: Rc<Log>,
    layout: LogLayout,
    version: FilesVersion,
    /// The latest attempts have all ended with an error.
    keeps_failing: bool,
}

impl Healer {
    pub(super) async fn attempt(
        &self,
        id: PartitionId,
        base_offset: i64,
        known: Option<Box<Diagnosis>>,
        keeps_failing: bool,
    ) -> Verdict {
        let partition = match self.partitions.get(id) {
            Ok(partition) => partition,
            Err(_) if self.context.has_replica(id) && self.context.owner(id) != self.context.core => {
                return Verdict::Blocked(None, Obstacle::Busy);
            }
            Err(_) => return Verdict::Intact,
        };
        let log = match partition.opened().await {
            Ok(log) => log,
            Err(_) if partition.is_unreadable() => return Verdict::Intact,
            Err(_) => return Verdict::Blocked(None, Obstacle::Busy),
        };
        let history = &partition.history;
        if history.is_awaiting_repair() || history.is_truncating() {
            return Verdict::Blocked(known, Obstacle::Busy);
        }
        if partition.log_dir().health.hangs() {
            return Verdict::Blocked(None, Obstacle::Unsettled);
        }
        if partition.has_failed() {
            let has_dir_failed = partition.log_dir().probe_failed().await;
            return if has_dir_failed { Verdict::Intact } else { Verdict::Blocked(None, Obstacle::Fenced) };
        }
        let (layout, version) = (partition.layout_of(&log), partition.files_version());
        Attempt { healer: self, partition, log, layout, version, keeps_failing }.run(base_offset, known).await
    }
}

impl Diagnosis {
    /// A read error may end by itself. That is cheap to find out only if the file could not be opened.
    fn await_source(mut self: Box<Self>) -> Verdict {
        self.tried.source_waits += 1;
        let waits = self.tried.source_waits;
        let is_due = waits.is_power_of_two() || waits.is_multiple_of(SOURCE_WAITS_MAX);
        self.is_outdated = self.survey.file_error.is_some() || (self.survey.has_read_error() && is_due);
        Verdict::Blocked(Some(self), Obstacle::Unavailable)
    }
}

impl Attempt<'_> {
    async fn run(&self, base_offset: i64, known: Option<Box<Diagnosis>>) -> Verdict {
        let Some(segment) = self.layout.segment(base_offset) else { return Verdict::Intact };
        let is_current = |it: &Diagnosis| {
            let is_deleted = it
                .survey
                .damage
                .first()
                .is_some_and(|it| it.offsets.end.max(it.offsets.start + 1) <= self.layout.start_offset);
            it.version == self.version
                && !it.is_outdated
                && !is_deleted
                && it.survey.segment.is_sealed == segment.is_sealed
        };
        let tried = known.as_ref().map(|it| it.tried).unwrap_or_default();
        let result = match known.filter(|it| is_current(it)) {
            Some(diagnosis) => self.repair(diagnosis).await,
            None => self.examine(base_offset, tried).await,
        };
        match result {
            Ok(verdict) => verdict,
            Err(_) if self.has_changed(base_offset) => Verdict::Blocked(None, Obstacle::Unsettled),
            Err(error) => self.fail(base_offset, &error).await,
        }
    }

    /// A segment that can be neither checked nor repaired is left to a whole copy, unless a shortage is the cause.
    async fn fail(&self, base_offset: i64, error: &Error) -> Verdict {
        if self.keeps_failing
            && error.damaged_file().is_some()
            && !self.partition.log_dir().probe_failed().await
            && self.is_intact_elsewhere(base_offset).await
        {
            self.partition.replace(Replaced::Damaged);
            // A long pause would keep the finding after the copy.
            return Verdict::Blocked(None, Obstacle::Busy);
        }
        Verdict::Blocked(None, Obstacle::Failure(error.clone()))
    }

    /// Leaving the ISR only does harm if its other members have the same fault.
    async fn is_intact_elsewhere(&self, base_offset: i64) -> bool {
        let offset = base_offset.max(self.layout.start_offset);
        self.healer.is_intact_in_isr(self.partition.id(), offset).await
            && !self.partition.is_log_replaced(&self.log)
    }

    async fn examine(&self, base_offset: i64, tried: Tried) -> Result<Verdict, Error> {
        let (disk, segment) = (self.partition.log_dir().disk.clone(), self.layout.segment(base_offset));
        let mut survey =
            Survey::of(&*disk, &self.layout, segment.expect("the log has the segment"), &()).await?;
        // A survey does not see what follows the last segment's batches. If its file is longer than the log
        // knows, the strays may be its successors.
        let needs_file = survey.damage.is_empty() || survey.file_error.is_some();
        if needs_file && (!survey.segment.is_sealed || !survey.strays.is_empty()) {
            self.log.check_active_file().await?;
        }
        if self.has_changed(base_offset) {
            return Ok(Verdict::Blocked(None, Obstacle::Unsettled));
        }
        // The log may have rolled since the layout was taken.
        let layout = self.log.layout();
        survey.strays.retain(|it| layout.is_stray(*it));
        if survey.explains_gap {
            accept_gaps(&*disk, &self.layout).await?;
        }
        // Compaction may have left the gap, which is then no damage to report.
        if self.accept_shared_gap(&survey).await? {
            return Ok(Verdict::Blocked(None, Obstacle::Busy));
        }
        // If the entire log directory has failed, one line covers all its logs.
        if survey.is_intact() || self.partition.log_dir().probe_failed().await {
            return Ok(Verdict::Intact);
        }
        let findings = findings::of_survey(self.partition.dir(), &survey);
        let diagnosis = Diagnosis { survey, version: self.version, seal_waits: 0, is_outdated: false, tried };
        Ok(Verdict::Damaged(Box::new(diagnosis), findings))
    }

    async fn repair(&self, mut diagnosis: Box<Diagnosis>) -> Result<Verdict, Error> {
        let (survey, disk) = (&diagnosis.survey, self.partition.log_dir().disk.clone());
        let sources = self.healer.sources(&self.partition, Some(&self.log));
        // Consumers would wait for the copy of a whole segment. Once is enough, or two such replicas would take turns.
        if survey.file_error.is_some()
            && !diagnosis.tried.has_stepped_down
            && self.partition.check_leader().is_ok()
            && self.is_intact_elsewhere(survey.segment.base_offset).await
        {
            diagnosis.tried.has_stepped_down = true;
            self.partition.replace(Replaced::AsLeader);
            return Ok(Verdict::Blocked(Some(diagnosis), Obstacle::Busy));
        }
        if let Some(offset) = diagnosis.tried.lacking_offset.filter(|it| *it >= self.layout.start_offset)
            && survey.has_read_error()
            && !sources.have(offset).await
        {
            return Ok(diagnosis.await_source());
        }
        if !survey.damage.is_empty() && !survey.segment.is_sealed && !sources.is_empty() {
            diagnosis.seal_waits += 1;
            self.seal(survey.segment.base_offset, diagnosis.seal_waits).await?;
            return Ok(Verdict::Blocked(Some(diagnosis), Obstacle::Busy));
        }
        let prepared = sources.repair(&*disk, &self.layout).prepare(survey).await;
        match self.fall_back(prepared, survey, &sources)? {
            Outcome::Replacement(replacement) => self.install(&replacement, survey).await,
            Outcome::Unavailable if self.accept_shared_gap(survey).await? => {
                Ok(Verdict::Blocked(None, Obstacle::Busy))
            }
            Outcome::Unavailable => Ok(diagnosis.await_source()),
            Outcome::Lacks(offset) => {
                diagnosis.tried.lacking_offset = Some(offset);
                Ok(diagnosis.await_source())
            }
            Outcome::Misfit => {
                // The first time, more may have been damaged since the examination.
                let is_certain = std::mem::replace(&mut diagnosis.tried.has_misfit, true);
                if is_certain && !self.has_changed(diagnosis.survey.segment.base_offset) {
                    self.partition.replace(Replaced::Damaged);
                }
                diagnosis.is_outdated = true;
                let is_stuck = is_certain && !self.partition.history.is_awaiting_repair();
                Ok(Verdict::Blocked(
                    Some(diagnosis),
                    if is_stuck { Obstacle::Misfit } else { Obstacle::Busy },
                ))
            }
        }
    }

    /// Returns whether the segment is followed by a gap that all replicas have.
    async fn accept_shared_gap(&self, survey: &Survey) -> Result<bool, Error> {
        let disk = self.partition.log_dir().disk.clone();
        let sources = self.healer.sources(&self.partition, Some(&self.log));
        let Some(offsets) = sources.repair(&*disk, &self.layout).find_shared_gap(survey).await else {
            return Ok(false);
        };
        accept_gap(&*disk, &self.layout, &offsets).await?;
        tracing::warn!(partition = %self.partition.dir(), first_offset = offsets.start, last_offset = offsets.end - 1, "all replicas have the same gap, so consumers skip it");
        Ok(true)
    }

    /// Turns into a misfit what only a whole copy solves soon.
    fn fall_back(
        &self,
        prepared: Result<Outcome, Error>,
        survey: &Survey,
        sources: &Sources<'_>,
    ) -> Result<Outcome, Error> {
        let Some(first) = survey.damage.first().filter(|_| self.partition.is_replaceable()) else {
            return prepared;
        };
        match prepared {
            // Replicas need not have what is below the log start.
            Ok(Outcome::Unavailable)
                if first.offsets.start < self.layout.start_offset && sources.has_any_responded() =>
            {
                Ok(Outcome::Misfit)
            }
            Err(error)
                if self.partition.check_leader().is_ok()
                    && (matches!(error, Error::Full) || !error.is_transient()) =>
            {
                tracing::warn!(partition = %self.partition.dir(), %error, "the leader cannot repair its segment in place");
                Ok(Outcome::Misfit)
            }
            prepared => prepared,
        }
    }

    /// Appends continue in a new segment, so that the damaged one no longer changes.
    async fn seal(&self, base_offset: i64, waits: u32) -> Result<(), Error> {
        if waits > SEAL_WAITS_MAX {
            self.partition.replace(Replaced::Damaged);
        } else if self.log.active_base_offset() == base_offset {
            self.log.roll_soon(host().wall_ms()).await?;
        }
        self.partition.maintain(&self.log);
        Ok(())
    }

    async fn install(&self, replacement: &Replacement, survey: &Survey) -> Result<Verdict, Error> {
        let (partition, log_dir) = (&self.partition, self.partition.log_dir());
        if let Err(error) = self.log.install(replacement, self.version.swaps).await {
            Replacement::discard(&*log_dir.disk, &self.layout).await;
            // A rename that has failed counts as a swap too, which would hide the error for good.
            return match error {
                Error::Io { .. } => Ok(self.fail(survey.segment.base_offset, &error).await),
                _ => Err(error),
            };
        }
        let findings = findings::of_repair(partition.dir(), survey, replacement);
        partition.record_repair(&self.log).await;
        self.healer.coordinators.reload_if_failed(partition.id());
        Ok(Verdict::Repaired(findings))
    }

    /// Whether what was read since the layout was taken may not describe the log. A log that has failed may have
    /// stopped in the middle of a swap, which its next recovery completes.
    fn has_changed(&self, base_offset: i64) -> bool {
        let is_deleted = self.log.layout().segment(base_offset).is_none();
        self.partition.files_version() != self.version
            || !self.log.is_unswapped(self.version.swaps)
            || self.partition.has_failed()
            || is_deleted
            || self.partition.is_log_replaced(&self.log)
    }
}
