//! Opens a log: directly from a clean catalogue entry, or else through `recovery.rs`.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use super::activity::Activities;
use super::commit::CommitState;
use super::deferred::Pauses;
use super::deletions::Deletions;
use super::end_offsets::EndOffsets;
use super::snapshots::Snapshots;
use super::start_offsets::StartOffsets;
use super::waiters::Waiters;
use super::{Log, LogConfig, LogIdentity, RareState, State};
use crate::bulk::BulkQueue;
use crate::cache::{LogCache, TailCache};
use crate::catalogue::{self, Entry};
use crate::checkpoint::read_small_file;
use crate::disk::{BLOCK_BYTES, Disk, LocalFuture};
use crate::format::{Corruption, SegmentFile, TIERED, segment_file_name};
use crate::leader_epochs::LeaderEpochs;
use crate::producers::Producers;
use crate::recovery::{Found, Occasion, Recovered, recover, truncation};
use crate::segment::aborted_index::AbortedDigest;
use crate::segment::index_files::IndexFiles;
use crate::segment::tail::BatchBoundary;
use crate::segment::{Mark, OnDisk, Segment};
use crate::wait::Notifier;
use crate::{Error, snapshot_file};

impl Log {
    /// Opens a log, or creates an empty one. `known` is its catalogue entry. A clean entry is trusted without
    /// disk access, so pass one only if nothing was appended since it was created. With any other entry,
    /// recovery skips the data below the recovery point. An entry without segments but with a recovery offset
    /// or log start offset represents Kafka's checkpoint files.
    ///
    /// A log with many producers reads their snapshot even if its entry is clean.
    ///
    /// A log that has never been appended to has no files and no directory, unless [`Self::create_directory`]
    /// is called.
    pub fn open(
        disk: Rc<dyn Disk>,
        dir: LogIdentity,
        config: impl Into<Rc<LogConfig>>,
        known: Option<Entry>,
        cache: Rc<TailCache>,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<Rc<Self>, Error>> {
        Self::open_as(false, (disk, None), dir, config.into(), known, cache, now_ms)
    }

    /// As [`Self::open`], for a log that is recovered, created and closed together with the others of `queue`.
    ///
    /// A log that `is_tiered` may start before its first segment. One that has been tiered stays so, however
    /// it is opened, until [`Self::disable_tiering`].
    pub fn open_in_bulk(
        queue: Rc<BulkQueue>,
        is_tiered: bool,
        dir: LogIdentity,
        config: impl Into<Rc<LogConfig>>,
        known: Option<Entry>,
        cache: Rc<TailCache>,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<Rc<Self>, Error>> {
        Self::open_as(is_tiered, (queue.disk(), Some(queue)), dir, config.into(), known, cache, now_ms)
    }

    fn open_as(
        is_tiered: bool,
        (disk, bulk): (Rc<dyn Disk>, Option<Rc<BulkQueue>>),
        dir: LogIdentity,
        config: Rc<LogConfig>,
        known: Option<Entry>,
        cache: Rc<TailCache>,
        now_ms: i64,
    ) -> LocalFuture<'static, Result<Rc<Self>, Error>> {
        Box::pin(async move {
            // Ignore the entry of a deleted topic that had the same name.
            let is_same_topic = |known: &Entry| dir.topic_id.is_zero() || known.topic_id == dir.topic_id.0;
            let mut known = known.filter(is_same_topic);
            check_active_aborts(&*disk, &dir, known.as_mut()).await?;
            let snapshot = read_omitted_producers(&*disk, &dir, known.as_mut()).await?;
            let known = match known {
                Some(known) if !known.is_clean => {
                    Some(truncation::trusted_entry(&*disk, &dir.directory(), known).await?)
                }
                known => known,
            };
            let mut needs_start = false;
            let mut state = match &known {
                Some(known) if known.is_clean => State::from_clean(known, snapshot, &config, now_ms),
                known => {
                    let recovered = recover(
                        &*disk,
                        Occasion::Open(bulk.as_ref()),
                        &dir,
                        &config,
                        known.as_ref(),
                        is_tiered,
                        now_ms,
                    )
                    .await?;
                    match recovered {
                        Found::Log(recovered) => {
                            needs_start = true;
                            State::from_recovered(*recovered)
                        }
                        Found::NoSegments { has_stale_start } => {
                            needs_start = has_stale_start;
                            State::empty(known.as_ref().map_or(0, first_offset), &config, now_ms)
                        }
                    }
                }
            };
            if let Some(known) = known.as_ref().filter(|known| known.is_clean || !state.has_directory) {
                state.restore_remote_range(&*disk, &dir, known, is_tiered).await?;
            }
            state.check_end(&dir, known.as_ref().map_or(0, |known| known.recovery.offset));
            if is_tiered {
                state.start.set_tiered(true);
            }
            state.producers.record_opening(now_ms);

            let log = Rc::new(Self {
                disk,
                bulk,
                cache: LogCache::new(cache),
                readers: OnceCell::new(),
                dir,
                config: RefCell::new(config),
                is_full: RefCell::new(None),
                state: RefCell::new(state),
                waiters: Waiters::default(),
                activity_changes: Notifier::default(),
                commit: CommitState::default(),
                scheduling: Default::default(),
            });
            if needs_start {
                log.restore_start(now_ms).await?;
            }
            Ok(log)
        })
    }
}

/// Has recovery rebuild the transaction index of a cleanly closed log's last segment, if it is damaged.
async fn check_active_aborts(
    disk: &dyn Disk,
    dir: &LogIdentity,
    known: Option<&mut Entry>,
) -> Result<(), Error> {
    let Some(known) = known.filter(|it| it.is_clean) else { return Ok(()) };
    if let Some(active) = known.segments.last().filter(|it| it.aborted_index_entries > 0) {
        let files = IndexFiles::new(disk, dir.directory(), active.base_offset);
        if let Err(error) = files.read_vouched_aborted(AbortedDigest::of_segment(active)).await {
            Corruption::of(error)?;
            files.remove_aborted().await?;
            known.is_clean = false;
        }
    }
    Ok(())
}

/// Reads the snapshot that a clean entry relies on. If that is missing or corrupt, the log needs recovery.
async fn read_omitted_producers(
    disk: &dyn Disk,
    dir: &LogIdentity,
    known: Option<&mut Entry>,
) -> Result<Option<Producers>, Error> {
    let Some(known) = known.filter(|it| it.is_clean && it.omits_producers()) else { return Ok(None) };
    let name = segment_file_name(known.recovery.offset, SegmentFile::Snapshot);
    let snapshot = snapshot_file::read(disk, &format!("{}/{name}", dir.directory())).await?;
    known.is_clean = snapshot.is_some();
    Ok(snapshot)
}

fn first_offset(known: &Entry) -> i64 {
    known.recovery.offset.max(known.log_start_offset)
}

impl State {
    /// The state of an empty log that starts at `offset`.
    fn empty(offset: i64, config: &LogConfig, now_ms: i64) -> Self {
        Self {
            segments: vec![Segment::fresh(offset, config, now_ms)],
            first_open: 0,
            start: StartOffsets::at(offset),
            end: EndOffsets::at(offset),
            producers: Producers::default(),
            epochs: LeaderEpochs::default(),
            epochs_changed: false,
            lacks_epoch_file: false,
            undo: Vec::new(),
            fence: None,
            has_rolled_back_data: false,
            has_unreported_rollback: false,
            has_directory: false,
            is_warm: false,
            is_stalled: false,
            refuses_holes: false,
            activities: Activities::default(),
            deletions: Deletions::default(),
            pauses: Pauses::default(),
            snapshots: Snapshots::default(),
            write_cache: None,
            rare: None,
        }
    }

    fn from_clean(known: &Entry, snapshot: Option<Producers>, config: &LogConfig, now_ms: i64) -> Self {
        let Some((active, sealed)) = known.segments.split_last() else {
            return Self {
                epochs: LeaderEpochs::new(known.epochs()),
                ..Self::empty(first_offset(known), config, now_ms)
            };
        };
        let mut segments = Vec::with_capacity(known.segments.len());
        segments.extend(sealed.iter().map(Segment::of_entry));
        segments.push(unopened_active_segment(active, config, now_ms));
        let (mut producers, mut snapshots) =
            (known.producers_active_at(now_ms), Snapshots::at(active.next_offset, active.bytes));
        if let Some(mut all) = snapshot {
            snapshots.record_content(&all);
            all.overlay(&producers);
            producers = all;
        }
        Self {
            first_open: segments.len() - 1,
            segments,
            start: StartOffsets::at(known.log_start_offset.min(active.next_offset)),
            end: EndOffsets::at(active.next_offset),
            producers,
            epochs: LeaderEpochs::new(known.epochs()),
            has_directory: true,
            snapshots,
            ..Self::empty(0, config, now_ms)
        }
    }

    fn check_end(&mut self, dir: &LogIdentity, recovery_offset: i64) {
        let end = self.end.offset();
        if end < recovery_offset {
            let found = format!("the log ends at offset {end}, but all below {recovery_offset} were flushed");
            let path = format!("{}/{}", dir.directory(), segment_file_name(end, SegmentFile::Log));
            self.rare.get_or_insert_default().shortfall = Some(Corruption::new(0, found).at(&path));
        }
    }

    /// Lets a tiered log that was opened from `known` alone start before its first segment.
    async fn restore_remote_range(
        &mut self,
        disk: &dyn Disk,
        dir: &LogIdentity,
        known: &Entry,
        is_tiered: bool,
    ) -> Result<(), Error> {
        let first = self.segments[0].base_offset;
        if known.log_start_offset < first {
            let path = format!("{}/{TIERED}", dir.directory());
            let has_marker = read_small_file(disk, &path, BLOCK_BYTES).await?.is_some();
            if is_tiered || has_marker {
                self.start =
                    StartOffsets::stored(known.log_start_offset, first, self.end.offset(), has_marker);
            }
        }
        Ok(())
    }

    pub(super) fn from_recovered(recovered: Recovered) -> Self {
        let Recovered {
            start_offset,
            end_offset,
            has_tiered_marker,
            truncations,
            holes,
            producer_corruption,
            ..
        } = recovered;
        let first = recovered.segments[0].base_offset;
        let mut state = Self {
            segments: recovered.segments,
            start: StartOffsets::stored(start_offset, first, end_offset, has_tiered_marker),
            end: EndOffsets::at(end_offset),
            producers: recovered.producers,
            snapshots: Snapshots::at(recovered.snapshot_offset, 0),
            epochs: recovered.epochs,
            epochs_changed: true,
            has_directory: true,
            rare: (!truncations.is_empty() || !holes.is_empty() || producer_corruption.is_some()).then(
                || Box::new(RareState { truncations, holes, producer_corruption, ..RareState::default() }),
            ),
            ..Self::empty(0, &LogConfig::default(), 0)
        };
        state.deletions.reload(recovered.pending_deletion);
        state.deletions.set_marker(recovered.deletion_marker);
        state.skip_sealed();
        state
    }
}

/// The active segment of a cleanly closed log. Its file is opened on first use.
fn unopened_active_segment(active: &catalogue::Segment, config: &LogConfig, now_ms: i64) -> Segment {
    let end = BatchBoundary { position: active.bytes, offset: active.next_offset };
    let open = Segment::fresh(active.base_offset, config, now_ms).open;
    let mut segment = Segment { open, ..Segment::of_entry(active) };
    if let Some(open) = &mut segment.open {
        open.continue_at(active.base_offset, Mark { end, latest: segment.latest });
        open.age.set_first_timestamp(active.first_timestamp);
        open.on_disk = OnDisk::Unopened;
        open.indexed_bytes = active.bytes;
    }
    segment
}
