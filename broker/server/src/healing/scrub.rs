//! A core's part of a scrub: notes where its logs end, and reads one segment at the pace that core 0 sets.

use std::cell::Cell;
use std::io::ErrorKind;
use std::rc::Rc;

use protocol::error_code::ErrorCode;
use reactor::{budget, host};
use storage::catalogue::Entry;
use storage::disk::{Class, LocalFuture};
use storage::verify::{LogLayout, Observer, SegmentLayout, Survey};

use super::pace::{Pace, READ_BYTES_MIN};
use super::{Healer, on};
use crate::partition::log_dir::checkpoints::Checkpoint;
use crate::placement::PartitionId;

/// What the small files of a segment count as.
const SEGMENT_OVERHEAD_BYTES: u64 = 32 << 10;
/// The batches of one read are checked without yielding.
const READ_BYTES_MAX: u64 = 256 << 10;

/// What a scrub has yet to read of a log.
#[derive(Clone, Copy, Default)]
pub(super) struct Remainder {
    pub(super) from_offset: i64,
    /// The log's end when the scrub began, beyond which it follows no writer. `None` until that is known.
    last: Option<SegmentLayout>,
    pub(super) bytes: u64,
}

/// The scrub of a remainder's first segment.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) id: PartitionId,
    pub(super) left: Remainder,
    pub(super) is_requested: bool,
}

#[derive(Default)]
pub(super) struct Scrubbed {
    pub(super) left: Option<Remainder>,
    pub(super) suspect: Option<i64>,
    /// The log cannot be read for now, as during a shortage.
    pub(super) is_postponed: bool,
}

/// Waits after some reads until core 0 allows the next.
struct Pacer<'a> {
    healer: &'a Healer,
    dir: usize,
    step: Step,
    /// `None` once the step is cancelled.
    allowed_bytes: Cell<Option<u64>>,
    read_bytes: Cell<u64>,
    resumed_ns: Cell<u64>,
}

impl Remainder {
    pub(super) fn starting_at(self, from_offset: i64) -> Self {
        Self { from_offset, ..self }
    }

    /// `None` if the log has nothing left to check.
    fn within(self, layout: &LogLayout) -> Option<Self> {
        let left = Self { last: self.last.or(layout.segments.last().copied()), ..self };
        let sizes = left.segments(layout).map(|it| u64::from(it.bytes) + SEGMENT_OVERHEAD_BYTES);
        Some(Self { bytes: sizes.reduce(|a, b| a + b)?, ..left })
    }

    /// The first segment stands for the files of the whole log, if that has any.
    fn segments(self, layout: &LogLayout) -> impl Iterator<Item = SegmentLayout> {
        let bound = move |it: &SegmentLayout| {
            let last =
                self.last.filter(|last| (self.from_offset..=last.base_offset).contains(&it.base_offset))?;
            let has_grown = it.base_offset == last.base_offset && it.bytes > last.bytes;
            Some(if has_grown && !(it.is_sealed && layout.config.is_compacted) { last } else { *it })
        };
        layout.segments.iter().filter_map(bound).filter(|it| it.next_offset > 0)
    }
}

impl Healer {
    /// Returns the log directory and the extent of the replicas that are in `dir`, or in any. It does no I/O.
    pub(super) async fn measure(
        &self,
        ids: Vec<PartitionId>,
        dir: Option<usize>,
    ) -> Vec<(usize, PartitionId, Remainder)> {
        let mut found = Vec::new();
        for id in ids {
            let index = self.partitions.log_dir(id).map(|it| it.location.index);
            if let Some(index) = index.filter(|index| dir.is_none_or(|it| it == *index)) {
                let left = self.layout(id).and_then(|it| Remainder::default().within(&it));
                found.push((index, id, left.unwrap_or_default()));
            }
            budget::yield_if_spent().await;
        }
        found
    }

    /// Takes a step of the pass of `dir`. Returns `None` if it was cancelled, or the log is on its way to another core.
    pub(super) async fn scrub(&self, dir: usize, step @ Step { id, left, .. }: Step) -> Option<Scrubbed> {
        host().yield_as(Class::Background).await;
        if self.layout(id).is_none() && !self.open(id).await {
            return Some(Scrubbed::default());
        }
        let postponed = Scrubbed { is_postponed: true, ..Scrubbed::default() };
        let Some((log_dir, layout)) = self.partitions.log_dir(id).zip(self.layout(id)) else {
            return (self.context.owner(id) == self.context.core).then_some(postponed);
        };
        let Some(segment) = left.segments(&layout).next() else {
            return Some(Scrubbed { left: left.within(&layout), ..Scrubbed::default() });
        };
        let (allowed_bytes, resumed_ns) = (Some(READ_BYTES_MIN).into(), host().now_ns().into());
        let pacer = Pacer { healer: self, dir, step, allowed_bytes, read_bytes: 0.into(), resumed_ns };
        let survey = Survey::of(&*log_dir.disk, &layout, segment, &pacer).await;
        pacer.allowed_bytes.get()?;
        if survey.as_ref().is_err_and(|it| it.damaged_file().is_none()) {
            return Some(postponed);
        }
        pacer.wait(SEGMENT_OVERHEAD_BYTES).await;
        // The examination tells damage from what compaction, a truncation or a move has done meanwhile.
        let suspect = (!survey.is_ok_and(|it| it.is_intact())).then_some(segment.base_offset);
        let left = left.starting_at(segment.base_offset + 1).within(&layout);
        Some(Scrubbed { left, suspect, is_postponed: false })
    }

    /// `None` unless this core has the log open, or an entry that describes all of it.
    fn layout(&self, id: PartitionId) -> Option<LogLayout> {
        let log_dir = self.partitions.log_dir(id).filter(|_| self.context.owner(id) == self.context.core)?;
        let partition = self.partitions.existing(id);
        if let Some((partition, log)) = partition.as_ref().and_then(|it| Some((it, it.log()?))) {
            return Some(partition.layout_of(&log));
        }
        let is_exact = |it: &Entry| it.is_clean && !partition.is_some_and(|it| it.has_failed());
        let entry = log_dir.catalogue.entry(&self.context.log_identity(id)?).filter(is_exact)?;
        let config = self.partitions.topic_settings(id.topic)?.log_config(&log_dir, false);
        let was_compacted = log_dir.checkpoints.get(id).cleaner_offset > Some(0);
        Some(LogLayout { was_compacted, ..LogLayout::of_entry(&entry, Rc::new(config)) })
    }

    /// Tries to open a log. Returns false if it is gone, was never written, or is offline, which is reported as such.
    async fn open(&self, id: PartitionId) -> bool {
        let found = self.partitions.log_dir(id).zip(self.context.log_identity(id));
        let Some((log_dir, log)) = found.filter(|_| self.context.has_replica(id)) else { return false };
        let is_unknown = self.context.owner(id) == self.context.core
            && log_dir.catalogue.entry(&log).is_none()
            && log_dir.checkpoints.get(id) == Checkpoint::default();
        if is_unknown
            && log_dir.disk.list(&log.directory()).await.is_err_and(|it| it.kind() == ErrorKind::NotFound)
        {
            return false;
        }
        match self.partitions.get(id) {
            Ok(it) => it.opened().await.is_ok() || !it.has_failed() || !it.is_served(),
            Err(error) => error != ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }
}

impl Pacer<'_> {
    async fn wait(&self, more_bytes: u64) {
        let (context, dir, Step { id, is_requested, .. }) = (&self.healer.context, self.dir, self.step);
        let (bytes, took_ns) = (self.read_bytes.take() + more_bytes, host().now_ns() - self.resumed_ns.get());
        let allowing = async move |it: Rc<Pace>| it.after_read(dir, is_requested, bytes, took_ns).await;
        let allowed = on(context, 0, allowing).await;
        self.allowed_bytes.set(allowed.filter(|_| !context.is_closing() && context.has_replica(id)));
        self.resumed_ns.set(host().now_ns());
    }
}

impl Observer for Pacer<'_> {
    fn read_bytes(&self) -> u32 {
        1 << self.allowed_bytes.get().unwrap_or(READ_BYTES_MIN).min(READ_BYTES_MAX).ilog2()
    }

    fn after_read(&self, bytes: usize) -> LocalFuture<'_, bool> {
        self.read_bytes.update(|it| it + bytes as u64);
        Box::pin(async move {
            if self.allowed_bytes.get() <= Some(self.read_bytes.get()) {
                self.wait(0).await;
            }
            self.allowed_bytes.get().is_some()
        })
    }
}
