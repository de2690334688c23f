//! Core 0's list of the broker's suspect and damaged segments, and the schedule of their repairs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use protocol::backoff::Backoff;
use protocol::messages::scrub_response::ScrubFinding;
use reactor::host;
use reactor::log_limit::FailureStreak;
use reactor::timeout::with_timeout;
use storage::disk::Class;
use storage::wait::{Notifier, Semaphore};

use super::attempt::{Diagnosis, Obstacle, Verdict};
use super::{Healer, findings, on};
use crate::context::CoreContext;
use crate::placement::PartitionId;

/// Each reads or copies a segment at full speed.
const ATTEMPTS_MAX: usize = 4;
const REPAIRS_KEPT: usize = 100;
/// After this many failures in a row, which take several seconds, the whole replica is fetched instead.
const FAILURES_MAX: u32 = 5;
/// A requested scrub waits for this many retries, which take several seconds.
pub(super) const PENDING_RETRIES_MAX: u32 = 5;
/// For attempts that cost only a few requests.
pub(super) const CHEAP_BACKOFF: Backoff = Backoff::from_millis(100, 5000);
/// For those that may read and copy the segment again.
const COSTLY_BACKOFF: Backoff = Backoff::from_millis(200, 600_000);

pub(super) struct Cases {
    context: Rc<CoreContext>,
    /// By base offset. One task per partition works through them, oldest first.
    partitions: RefCell<BTreeMap<PartitionId, BTreeMap<i64, Case>>>,
    turns: Semaphore,
    changes: Notifier,
    repairs: RefCell<VecDeque<ScrubFinding>>,
    repair_count: Cell<i64>,
}

#[derive(Default)]
struct Case {
    diagnosis: Option<Box<Diagnosis>>,
    findings: Vec<ScrubFinding>,
    /// The first attempt at a repair has failed.
    is_lasting: bool,
    retries: u32,
    /// How many attempts in a row have ended with an error.
    errors: u32,
    due_ns: u64,
    failures: FailureStreak,
}

impl Cases {
    pub(super) fn new(context: Rc<CoreContext>) -> Self {
        Self {
            context,
            partitions: RefCell::default(),
            turns: Semaphore::new(ATTEMPTS_MAX),
            changes: Notifier::default(),
            repairs: RefCell::default(),
            repair_count: Cell::new(0),
        }
    }

    pub(super) fn open(self: &Rc<Self>, id: PartitionId, base_offset: i64) {
        let mut partitions = self.partitions.borrow_mut();
        let is_new = !partitions.contains_key(&id);
        let cases = partitions.entry(id).or_default();
        let is_known = cases.contains_key(&base_offset);
        cases.entry(base_offset).or_default();
        drop(partitions);
        if is_new {
            host().spawn(Class::Background, Box::pin(self.clone().treat(id)));
        } else if !is_known {
            self.changes.notify_all();
        }
    }

    /// Has the known damage of a partition examined afresh, because an operator may have replaced files.
    pub(super) fn reopen(&self, id: PartitionId) {
        for case in self.partitions.borrow_mut().get_mut(&id).into_iter().flat_map(BTreeMap::values_mut) {
            *case = Case { findings: std::mem::take(&mut case.findings), ..Case::default() };
        }
        self.changes.notify_all();
    }

    /// The segments that are known to be damaged.
    pub(super) fn damaged(&self) -> Vec<(PartitionId, i64)> {
        let partitions = self.partitions.borrow();
        let all =
            partitions.iter().flat_map(|(id, cases)| cases.iter().map(|(base, case)| (*id, *base, case)));
        all.filter(|(.., case)| !case.findings.is_empty())
            .map(|(id, base_offset, _)| (id, base_offset))
            .collect()
    }

    /// The number of segments whose examination or first repair has not ended.
    pub(super) fn pending(&self) -> usize {
        self.partitions.borrow().values().flat_map(BTreeMap::values).filter(|it| !it.is_lasting).count()
    }

    /// The number of segments that are no longer pending, but have not been examined either.
    pub(super) fn postponed(&self) -> usize {
        let partitions = self.partitions.borrow();
        partitions
            .values()
            .flat_map(BTreeMap::values)
            .filter(|it| it.is_lasting && it.findings.is_empty())
            .count()
    }

    /// The damage, and then the latest repairs.
    pub(super) fn findings(&self) -> Vec<ScrubFinding> {
        let partitions = self.partitions.borrow();
        let damage = partitions.values().flat_map(BTreeMap::values).flat_map(|it| &it.findings);
        damage.chain(self.repairs.borrow().iter()).cloned().collect()
    }

    pub(super) fn repair_count(&self) -> i64 {
        self.repair_count.get()
    }

    pub(super) fn record_repair(&self, findings: Vec<ScrubFinding>) {
        self.repair_count.set(self.repair_count.get() + 1);
        let mut repairs = self.repairs.borrow_mut();
        for finding in findings {
            repairs.push_front(ScrubFinding { is_repaired: true, timestamp_ms: host().wall_ms(), ..finding });
        }
        repairs.truncate(REPAIRS_KEPT);
    }

    async fn treat(self: Rc<Self>, id: PartitionId) {
        while let Some((base_offset, due_ns)) = self.next_case(id).filter(|_| !self.context.is_closing()) {
            if let Some(wait_ns) = due_ns.checked_sub(host().now_ns()).filter(|it| *it > 0) {
                with_timeout(Duration::from_nanos(wait_ns), self.changes.notified()).await;
                continue;
            }
            let _turn = self.turns.acquire_one().await;
            let (diagnosis, errors) = self.with_case(id, base_offset, |it| (it.diagnosis.take(), it.errors));
            let attempt = async move |healer: Rc<Healer>| {
                healer.attempt(id, base_offset, diagnosis, errors >= FAILURES_MAX).await
            };
            let verdict = on(&self.context, self.context.owner(id), attempt).await;
            self.record(id, base_offset, verdict);
        }
    }

    /// Forgets a partition without cases, so that its task ends.
    fn next_case(&self, id: PartitionId) -> Option<(i64, u64)> {
        let mut partitions = self.partitions.borrow_mut();
        let cases = partitions.get(&id)?.iter().map(|(base_offset, case)| (*base_offset, case.due_ns));
        cases.min_by_key(|(_, due_ns)| *due_ns).or_else(|| partitions.remove(&id).and(None))
    }

    fn with_case<T>(&self, id: PartitionId, base_offset: i64, change: impl FnOnce(&mut Case) -> T) -> T {
        let mut partitions = self.partitions.borrow_mut();
        change(
            partitions
                .get_mut(&id)
                .and_then(|it| it.get_mut(&base_offset))
                .expect("only its task closes a case"),
        )
    }

    fn record(&self, id: PartitionId, base_offset: i64, verdict: Verdict) {
        match verdict {
            Verdict::Intact => {
                _ = self.partitions.borrow_mut().get_mut(&id).map(|it| it.remove(&base_offset))
            }
            Verdict::Damaged(diagnosis, findings) => self.with_case(id, base_offset, |case| {
                case.set_findings(findings);
                case.diagnosis = Some(diagnosis);
            }),
            // The next examination closes the case, or finds what is left.
            Verdict::Repaired(findings) => {
                self.with_case(id, base_offset, |case| *case = Case::default());
                self.record_repair(findings);
            }
            Verdict::Blocked(diagnosis, obstacle) => {
                let log = self.context.log_identity(id);
                self.with_case(id, base_offset, |case| {
                    if let Some((log, Obstacle::Failure(cause))) =
                        log.zip(Some(&obstacle)).filter(|_| case.findings.is_empty() && case.retries > 2)
                        && cause.damaged_file().is_some()
                    {
                        case.set_findings(vec![findings::new(
                            &log,
                            String::new(),
                            format!("the segment at offset {base_offset} cannot be checked: {cause}"),
                        )]);
                    }
                    case.diagnosis = diagnosis;
                    case.defer(&obstacle);
                });
            }
        }
    }
}

impl Case {
    /// Logs what is new, and keeps the time at which the rest was found.
    fn set_findings(&mut self, mut findings: Vec<ScrubFinding>) {
        for finding in &mut findings {
            match self.findings.iter().find(|it| (&it.file, &it.cause) == (&finding.file, &finding.cause)) {
                Some(known) => finding.timestamp_ms = known.timestamp_ms,
                None => findings::log_damage(finding),
            }
        }
        self.findings = findings;
    }

    fn defer(&mut self, obstacle: &Obstacle) {
        let is_costly = matches!(obstacle, Obstacle::Misfit | Obstacle::Failure(_));
        let retries = if matches!(obstacle, Obstacle::Failure(_)) { self.errors } else { self.retries };
        let delay = if is_costly { COSTLY_BACKOFF } else { CHEAP_BACKOFF }.delay(retries, host().random());
        self.due_ns = host().now_ns() + delay.as_nanos() as u64;
        self.retries = self.retries.saturating_add(1);
        self.errors =
            if matches!(obstacle, Obstacle::Failure(_)) { self.errors.saturating_add(1) } else { 0 };
        self.is_lasting |= match obstacle {
            // A scrub that ended now would call the segment intact.
            Obstacle::Unsettled if self.findings.is_empty() => false,
            Obstacle::Unsettled | Obstacle::Busy | Obstacle::Failure(_) => self.retries > PENDING_RETRIES_MAX,
            Obstacle::Fenced | Obstacle::Unavailable | Obstacle::Misfit => true,
        };
        if let Some(it) = self
            .findings
            .first()
            .filter(|_| self.is_lasting && self.failures.failed(host().now_ns()).is_some())
        {
            let partition = format_args!("{}-{}", it.topic, it.partition);
            let (first_offset, last_offset) =
                (it.first_offset >= 0).then_some((it.first_offset, it.last_offset)).unzip();
            tracing::error!(%partition, file = it.file, first_offset, last_offset, "the damage is not repaired: {obstacle}");
        }
    }
}
