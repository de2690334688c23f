//! Every public path, field, variant and method of version 0.1.0 still compiles. Nothing here runs.
#![allow(deprecated, unused, clippy::all, clippy::too_many_lines, reason = "only names the released items")]

macro_rules! items {
    ($($parent:ident)::+: $($name:ident)*) => { use $($parent)::+::{$($name as _),*}; };
}

macro_rules! fields {
    ($type:ty: $($name:tt)*) => { let _ = |it: $type| { $(let _ = &it.$name;)* }; };
}

macro_rules! methods {
    ($type:ty: $($name:ident)*) => { $(let _ = <$type>::$name;)* };
}

#[rustfmt::skip]
fn names() {
    items! { storage:
        Error buffer cache catalogue checkpoint commit_log compaction copy data_dir disk error folder format
        leader_epochs log producers recovery retention segment
    }
    items!(storage::Error: Io Short Corrupt OutOfRange Full Fenced);
    methods!(storage::Error: io is_full opening passes);
    items!(storage::buffer: BLOCK_BYTES Buffer Release);
    methods! { storage::buffer::Buffer:
        capacity extend freeze heap is_empty len pad_to_block pooled room set_len whole
    }
    items!(storage::cache: TailCache);
    methods!(storage::cache::TailCache: age held_bytes keep_nothing new);
    items! { storage::catalogue:
        Decoded Entry Epoch Frame Header Known ProducerState RecoveryPoint SavedBatch Seal Segment decode
        encode file_name parse_file_name read_all write
    }
    fields!(storage::catalogue::Decoded: header entries damage);
    fields! { storage::catalogue::Entry:
        topic partition topic_id log_start_offset recovery is_clean segments physical_bytes epochs producers
    }
    methods! { storage::catalogue::Entry:
        compaction_facts epochs producers segment_infos set_epochs set_producers
    }
    fields!(storage::catalogue::Epoch: epoch start_offset);
    methods!(storage::catalogue::Frame: as_bytes new);
    fields!(storage::catalogue::Header: core sequence directory_id seal epoch);
    fields!(storage::catalogue::Known: entries seal cores next_sequence unusable outdated);
    fields! { storage::catalogue::ProducerState:
        producer_id epoch coordinator_epoch last_timestamp transaction_start batches
    }
    fields!(storage::catalogue::RecoveryPoint: offset position max_timestamp);
    fields!(storage::catalogue::SavedBatch: last_sequence offset_delta last_offset timestamp);
    fields!(storage::catalogue::Seal: broker_epoch recovery_points_crc);
    fields! { storage::catalogue::Segment:
        base_offset bytes next_offset max_timestamp offset_of_max_timestamp first_timestamp
        offset_index_entries time_index_entries aborted_index_entries
    }
    items! { storage::checkpoint:
        CompactedSegment EpochStart MetaProperties PartitionOffset Truncation parse_clean_shutdown
        parse_compacted parse_epochs parse_meta_properties parse_offsets parse_partition_metadata
        parse_truncations print_clean_shutdown print_compacted print_epochs print_meta_properties
        print_offsets print_partition_metadata print_truncations read_whole write_atomically
    }
    fields! { storage::checkpoint::CompactedSegment:
        base_offset next_offset bytes max_timestamp offset_of_max_timestamp is_pending
    }
    fields!(storage::checkpoint::EpochStart: epoch start_offset);
    fields!(storage::checkpoint::MetaProperties: cluster_id node_id directory_id);
    fields!(storage::checkpoint::PartitionOffset: topic partition offset);
    fields!(storage::checkpoint::Truncation: offset end_offset);
    items!(storage::commit_log: CommitLog Frame Left Written file_name parse_file_name);
    methods!(storage::commit_log::CommitLog: new number prepare remove upkeep wants_upkeep written);
    fields!(storage::commit_log::Frame: topic_id partition follows bytes);
    fields!(storage::commit_log::Left: frames);
    methods!(storage::commit_log::Left: read);
    fields!(storage::commit_log::Written: rounds frames bytes);
    items!(storage::compaction: Cleanable Compacted Facts Job Means Task);
    fields!(storage::compaction::Cleanable: first_dirty end clean_bytes dirty_bytes);
    methods!(storage::compaction::Cleanable: dirty_ratio is_any of);
    fields! { storage::compaction::Compacted:
        first_dirty read_bytes written_bytes records_read records_kept bytes_before bytes_after
    }
    fields!(storage::compaction::Facts: segments start_offset stable_offset);
    fields!(storage::compaction::Means: offload pause);
    fields!(storage::compaction::Task: cleanable delete_retention_ms now_ms key_bytes_max key_load secret);
    items!(storage::copy: Copy Lasting Pause);
    methods!(storage::copy::Copy: catch_up complete new);
    fields!(storage::copy::Lasting: base_offset bytes is_sealed);
    items! { storage::data_dir:
        Folder FolderState Listing folder_name folder_name_aside identify list_partitions parse_folder_name
        read_identity
    }
    fields!(storage::data_dir::Folder: topic partition state);
    items!(storage::data_dir::FolderState: InUse Deleted Future Stray);
    fields!(storage::data_dir::Listing: partitions set_aside unknown);
    items!(storage::disk: BLOCK_BYTES Class Disk Entry File LocalFuture Mode Space Sync memory);
    items!(storage::disk::Class: Append Read Background);
    fields!(storage::disk::Entry: name is_dir bytes modified_ms);
    items!(storage::disk::Mode: Direct DirectCreate Buffered BufferedCreate);
    fields!(storage::disk::Space: total_bytes free_bytes);
    items!(storage::disk::Sync: Durable Later Kernel);
    items!(storage::disk::memory: Counters EIO ENOSPC Executor Fault MemoryDisk Operation Random pause);
    fields!(storage::disk::memory::Counters: durable_writes bytes_read bytes_written);
    methods!(storage::disk::memory::Counters: of total);
    methods!(storage::disk::memory::Executor: is_idle kill new run run_for step waiting);
    methods!(storage::disk::memory::Fault: after errno on path sticky);
    methods! { storage::disk::memory::MemoryDisk:
        contents counters crash fail flip_bit heal immediate is_durable is_flushed kill new paths put
        reset_counters set_capacity set_modified_ms
    }
    items! { storage::disk::memory::Operation:
        Open List CreateDir Rename Remove SyncDir Read Write Sync Allocate Truncate
    }
    methods!(storage::disk::memory::Random: any below fork new one_in);
    items!(storage::error: Error);
    items!(storage::folder: Removal delete rename);
    methods!(storage::folder::Removal: folder of step);
    items! { storage::format:
        ABORTED_INDEX_ENTRY_BYTES ABORTED_INDEX_VERSION ASIDE BALLAST CATALOGUE_MAGIC CATALOGUE_VERSION
        CHECKPOINT_VERSION CLEANER_OFFSETS CLEAN_SHUTDOWN CLEAN_SHUTDOWN_VERSION COMMIT_LOG_MAGIC
        COMMIT_LOG_VERSION COMPACTED Damage Fate HIGH_WATERMARKS LEADER_EPOCHS LOCK LOG_STARTS METADATA_LOG
        META_PROPERTIES META_PROPERTIES_VERSION OFFSET_INDEX_ENTRY_BYTES PARTITION_METADATA
        PARTITION_METADATA_VERSION QUORUM_STATE RECOVERY_POINTS SEGMENT_BYTES_MAX SNAPSHOT_ENTRY_BYTES
        SNAPSHOT_HEADER_BYTES SNAPSHOT_VERSION SegmentFile TIME_INDEX_ENTRY_BYTES TRUNCATED UNSYNCED
        parse_segment_file_name segment_file_name
    }
    fields!(storage::format::Damage: position found);
    methods!(storage::format::Damage: at);
    items!(storage::format::Fate: InUse Deleted Cleaned Swap);
    items!(storage::format::SegmentFile: Log OffsetIndex TimeIndex AbortedIndex Snapshot);
    items!(storage::leader_epochs: LeaderEpochs);
    methods! { storage::leader_epochs::LeaderEpochs:
        assign clear end_offset_for entries epoch_at go_on_as latest truncate_end truncate_start
    }
    items! { storage::log:
        AppendError Appended Durability Durable Flushed GivenUp Log LogConfig LogDir Offsets ReadOutcome
        Removal SegmentInfo Slices Stamp Timestamped Why
    }
    items! { storage::log::AppendError:
        OutOfOrderSequence InvalidProducerEpoch InvalidTransactionState CoordinatorFenced TooLarge NotNext
        NotABatch Storage
    }
    methods!(storage::log::AppendError: into_storage);
    fields!(storage::log::Appended: base_offset last_offset log_append_time log_start_offset duplicate);
    items!(storage::log::Durability: Synced Written);
    fields!(storage::log::Flushed: batches bytes);
    fields!(storage::log::GivenUp: first_offset last_offset why);
    methods! { storage::log::Log:
        aborted_transactions append assign_epoch bytes_from checkpoint close commit_with compact
        compaction_facts delete delete_before dir disown_left durable durable_offset end_offset
        end_offset_for_epoch epoch_at expire expire_producers failed fenced first_timestamp flush flush_once
        is_compacting last_stable_offset lasting latest_epoch max_timestamp needs_flush next_sweep_ms
        offset_for_timestamp producers read read_ahead replay replicated_up_to restart_at retry_upkeep
        segments size_bytes start_offset sweep sync take_cuts take_late truncate upkeep wants_upkeep
        watch_room
    }
    fields! { storage::log::LogConfig:
        segment_bytes segment_ms segment_jitter_ms segment_index_bytes index_interval_bytes is_compacted
        durability producer_expiry_ms file_delete_delay_ms keeps_tail
    }
    fields!(storage::log::LogDir: topic partition topic_id);
    methods!(storage::log::LogDir: folder);
    items!(storage::log::Offsets: Assign Keep);
    items!(storage::log::ReadOutcome: Now Later);
    fields!(storage::log::SegmentInfo: base_offset next_offset bytes max_timestamp is_active);
    fields!(storage::log::Slices: parts bytes first_offset next_offset);
    fields!(storage::log::Stamp: leader_epoch log_append_time offsets);
    fields!(storage::log::Timestamped: timestamp offset leader_epoch);
    items!(storage::log::Why: Missing Superseded);
    items! { storage::producers:
        Batch Check CheckMarker Completed Marker PRODUCERS_MAX Producer Producers Sequence SnapshotEntry
        WINDOW decode_snapshot decrement encode_snapshot increment
    }
    fields!(storage::producers::Batch: producer_id epoch base_sequence last_offset_delta is_transactional);
    methods!(storage::producers::Batch: last_sequence);
    items!(storage::producers::Check: Append Duplicate OutOfOrder InvalidEpoch InvalidTransactionState);
    items!(storage::producers::CheckMarker: Append InvalidEpoch CoordinatorFenced);
    fields!(storage::producers::Completed: producer_id first_offset last_offset is_aborted);
    fields!(storage::producers::Marker: producer_id epoch coordinator_epoch is_commit);
    fields!(storage::producers::Producer: epoch coordinator_epoch last_timestamp transaction_start);
    methods!(storage::producers::Producer: batches last_batch);
    methods! { storage::producers::Producers:
        apply apply_marker check check_marker clear expire first_unstable_offset from_snapshot get heard
        heard_all is_empty iter last_stable_offset_after len remember replicated_up_to restore take_back
        to_snapshot
    }
    fields!(storage::producers::Sequence: last_sequence offset_delta last_offset timestamp);
    methods!(storage::producers::Sequence: base_offset base_sequence);
    fields! { storage::producers::SnapshotEntry:
        producer_id epoch last_sequence last_offset offset_delta timestamp coordinator_epoch
        transaction_start
    }
    items!(storage::recovery: Cut Place Reason Verdict judge);
    fields!(storage::recovery::Cut: first_offset last_offset path position bytes reason found);
    methods!(storage::recovery::Cut: may_be_loss);
    fields!(storage::recovery::Place: position offset);
    items!(storage::recovery::Reason: Torn Doubtful Missing);
    items!(storage::recovery::Verdict: Torn Damaged);
    items!(storage::retention: Due Limits due);
    fields!(storage::retention::Due: segments bytes start_offset);
    fields!(storage::retention::Limits: ms bytes);
    items!(storage::segment: aborted_index offset_index time_index);
    items!(storage::segment::aborted_index: AbortedIndex AbortedTransaction);
    methods! { storage::segment::aborted_index::AbortedIndex:
        append collect decode encode entries is_empty truncate
    }
    fields! { storage::segment::aborted_index::AbortedTransaction:
        producer_id first_offset last_offset last_stable_offset
    }
    items!(storage::segment::offset_index: OffsetIndex);
    methods! { storage::segment::offset_index::OffsetIndex:
        append decode encode entries is_empty is_full last len lookup new position_beyond shrink truncate
    }
    items!(storage::segment::time_index: TimeIndex);
    methods! { storage::segment::time_index::TimeIndex:
        append append_last decode encode entries is_empty is_full last len lookup new shrink truncate
    }
}

// Generic methods cannot be named without their argument types.

fn known_merge(
    files: impl IntoIterator<Item = (String, Result<storage::catalogue::Decoded, storage::format::Damage>)>,
    since: i32,
) {
    let _ = <storage::catalogue::Known>::merge(files, since);
}

fn executor_block_on<T>(it: &storage::disk::memory::Executor, future: impl Future<Output = T>) {
    let _ = <storage::disk::memory::Executor>::block_on::<T>(it, future);
}

fn executor_spawn(it: &storage::disk::memory::Executor, task: impl Future<Output = ()> + 'static) {
    let _ = <storage::disk::memory::Executor>::spawn(it, task);
}

fn damage_new(position: usize, found: impl Into<String>) {
    let _ = <storage::format::Damage>::new(position, found);
}

fn leader_epochs_new(entries: impl IntoIterator<Item = storage::checkpoint::EpochStart>) {
    let _ = <storage::leader_epochs::LeaderEpochs>::new(entries);
}

fn log_open(
    disk: std::rc::Rc<dyn storage::disk::Disk>,
    dir: storage::log::LogDir,
    config: impl Into<std::rc::Rc<storage::log::LogConfig>>,
    known: Option<storage::catalogue::Entry>,
    cache: std::rc::Rc<storage::cache::TailCache>,
    now_ms: i64,
) {
    let _ = <storage::log::Log>::open(disk, dir, config, known, cache, now_ms);
}

fn log_set_config(it: &storage::log::Log, config: impl Into<std::rc::Rc<storage::log::LogConfig>>) {
    let _ = <storage::log::Log>::set_config(it, config);
}

fn producer_saved(
    epoch: i16,
    coordinator_epoch: i32,
    last_timestamp: i64,
    transaction_start: Option<i64>,
    batches: impl IntoIterator<Item = storage::producers::Sequence>,
) {
    let _ = <storage::producers::Producer>::saved(
        epoch,
        coordinator_epoch,
        last_timestamp,
        transaction_start,
        batches,
    );
}
