//! `millstream tier verify`: compares the object store with the metadata of a running cluster.
//!
//! The cluster copies and deletes meanwhile. So a segment is checked if its copy had finished before the
//! listing, and reported if its deletion has not started by the end.

use std::collections::BTreeMap;

use cli::brokers::Brokers;
use cli::cluster::format_size;
use cli::failure::Failure;
use cli::output::{JSON_VERSION, Output, count};
use cli::progress::{Progress, Unit};
use client::admin::{EARLIEST, EARLIEST_LOCAL, LATEST};
use client::error::ClientError;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::Uuid;
use serde::Serialize;
use tiering::backup::Subject;
use tiering::inventory::Inventory;
use tiering::layout::ObjectKind;
use tiering::metadata::RemoteLog;
use tiering::owner::Owner;
use tiering::restore::{Branch, RestoredPartition};
use tiering::segment::{RemotePartition, SegmentState};
use tiering::store::service::block_on;
use tiering::store::{ErrorKind, Store, StoreError};
use tiering::verify::{check_contents, check_sizes, gaps, is_verdict, latest_history};

use super::{NodeFlags, name_of, store_failure};

mod cluster_view;

use cluster_view::ClusterView;

const CONCURRENT_READS: usize = 8;
/// The timestamp of ListOffsets for the last offset that has a copy.
const LAST_TIERED: i64 = -5;

#[derive(clap::Args)]
#[command(after_help = "\
Takes the object store from a broker's configuration, and the metadata from the cluster. Changes nothing. Exits \
with 1 if an object is missing or corrupt, if offsets are in neither tier, if a restore would lack copied \
records, if the store is ahead of the cluster, or if another cluster owns it. Orphans are only counted; --json lists them.

Problems:
  missing  An object of a remote segment does not exist
  corrupt  A segment has the wrong size or, with --deep, checksum; or a backup the wrong checksum
  gap      Offsets below the local log start offset are in no remote segment
  owner    Another cluster owns the key prefix
  ahead    The store has segments or a topic that the cluster does not know
  restore  A restore would lack copied records, or use a backup that a test has written

Examples:
  millstream tier verify --config /etc/millstream/broker.toml
  millstream tier verify orders --config /etc/millstream/broker.toml --deep --json")]
pub(super) struct Arguments {
    /// The topics to check [default: all, and the backups]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Download every segment and verify its checksums
    #[arg(long)]
    deep: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(Default, Serialize)]
struct Report {
    version: u32,
    segments: u64,
    bytes: u64,
    has_backup: bool,
    problems: Vec<Problem>,
    orphans: Vec<Orphan>,
}

#[derive(Serialize)]
struct Problem {
    kind: &'static str,
    topic: Option<String>,
    partition: Option<i32>,
    message: String,
}

/// An object of a segment that the metadata does not have.
#[derive(Serialize)]
struct Orphan {
    key: String,
    bytes: u64,
}

struct Verification<'a> {
    arguments: &'a Arguments,
    store: &'a dyn Store,
    cluster: ClusterView,
    inventory: Inventory,
    report: Report,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (_, service) = arguments.node.open_store()?;
    let (store, mut cluster) = (service.store(), ClusterView::read(arguments.brokers.connect()?)?);
    // Order: these were copied before the listing.
    let last_tiered = arguments.offsets(&mut cluster, LAST_TIERED)?;
    let inventory = block_on(Inventory::list(&*store, None)).map_err(store_failure)?;
    let has_backup = inventory.backups.contains_key(&Subject::Cluster);
    let report = Report { version: JSON_VERSION, has_backup, ..Report::default() };
    let report = Verification { arguments, store: &*store, cluster, inventory, report }.run(&last_tiered)?;
    let mut output = Output::report();
    match arguments.json {
        true => output.json(&report)?,
        false => report.print(&mut output)?,
    }
    output.flush()?;
    match report.problems.len() {
        0 => Ok(()),
        problems => Err(Failure::failed(format!("found {}", count(problems as u64, "problem")))),
    }
}

impl Arguments {
    fn offsets(
        &self,
        cluster: &mut ClusterView,
        timestamp: i64,
    ) -> Result<BTreeMap<RemotePartition, i64>, Failure> {
        let (named, mut offsets) = (&self.topics, BTreeMap::new());
        for topic in if named.is_empty() { cluster.topic_names()? } else { named.clone() } {
            match cluster.offsets(&topic, timestamp) {
                // It was deleted meanwhile.
                Err(ClientError::NoSuchTopic(_)) if named.is_empty() => {}
                found => offsets.extend(found?),
            }
        }
        Ok(offsets)
    }

    fn selects(&self, partition: &RemotePartition) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|name| **name == *partition.topic)
    }
}

impl Verification<'_> {
    fn run(mut self, last_tiered: &BTreeMap<RemotePartition, i64>) -> Result<Report, Failure> {
        // Order: whatever is below a local log start was copied before the metadata is read again, and what
        // that shows as deleted is below the log start that is read after it.
        let local_starts = self.offsets(EARLIEST_LOCAL)?;
        let suspects = block_on(self.check_segments()).map_err(store_failure)?;
        let restored = block_on(self.plan_restore(last_tiered)).map_err(store_failure)?;
        self.forget_known_segments();
        self.cluster.catch_up()?;
        self.forget_known_segments();
        for (partition, id, error) in suspects {
            if self.cluster.log(&partition).get(id).is_some_and(|it| it.state == SegmentState::CopyFinished) {
                self.report.add_verdict(Some(&partition), error).map_err(store_failure)?;
            }
        }
        let (starts, ends) = (self.offsets(EARLIEST)?, self.offsets(LATEST)?);
        for (partition, start) in &starts {
            if let Some(local_start) = local_starts.get(partition).filter(|it| *it > start) {
                self.check_coverage(partition, *start..*local_start);
            }
        }
        for restored in &restored {
            if let Some((start, end)) = starts.get(&restored.partition).zip(ends.get(&restored.partition)) {
                self.report.check_restore(
                    restored,
                    &self.cluster.log(&restored.partition),
                    *start..*end,
                    last_tiered[&restored.partition],
                );
            }
        }
        self.check_topics().map_err(Failure::from)?;
        block_on(self.check_owner_and_backups()).map_err(store_failure)?;
        self.list_orphans();
        Ok(self.report)
    }

    fn offsets(&mut self, timestamp: i64) -> Result<BTreeMap<RemotePartition, i64>, Failure> {
        self.arguments.offsets(&mut self.cluster, timestamp)
    }

    async fn plan_restore(
        &self,
        partitions: &BTreeMap<RemotePartition, i64>,
    ) -> Result<Vec<RestoredPartition>, StoreError> {
        let stored = partitions.keys().filter(|it| self.inventory.partitions.contains_key(it));
        let reads = stream::iter(stored).map(|it| async move {
            match RestoredPartition::read(
                self.store,
                &self.inventory,
                it.clone(),
                &self.cluster.log(it),
                Branch::Latest,
            )
            .await
            {
                // The check of the backups reports it.
                Err(error) if is_verdict(&error) => Ok(None),
                read => read.map(Some),
            }
        });
        reads.buffered(CONCURRENT_READS).try_filter_map(async |it| Ok(it)).try_collect().await
    }

    /// Reports the topics that wait for the end of their grace period.
    fn check_topics(&mut self) -> Result<(), ClientError> {
        let known = self.cluster.topic_ids()?;
        let is_waiting = |id| {
            self.inventory.backups.contains_key(&Subject::UnknownTopic(id)) && !self.inventory.is_deleted(id)
        };
        let unknown = self
            .inventory
            .partitions
            .keys()
            .filter(|it| !known.contains(&it.topic_id) && is_waiting(it.topic_id));
        for partition in unknown.filter(|it| self.arguments.selects(it)) {
            let message = format!(
                "{}: the cluster does not know this topic, and has not seen its deletion",
                name_of(partition)
            );
            self.report.add("ahead", Some(partition), message);
        }
        Ok(())
    }

    /// Returns the segments that have a missing or corrupt object.
    async fn check_segments(&mut self) -> Result<Vec<(RemotePartition, Uuid, StoreError)>, StoreError> {
        let (store, inventory, arguments) = (self.store, &self.inventory, self.arguments);
        let logs = self.cluster.logs().filter(|(partition, _)| arguments.selects(partition));
        let mut segments: Vec<_> =
            logs.flat_map(|(of, log)| log.segments().map(move |it| (of, it))).collect();
        segments.retain(|(_, it)| it.state == SegmentState::CopyFinished);
        self.report.segments = segments.len() as u64;
        self.report.bytes = segments.iter().map(|(_, it)| it.bytes).sum();
        let (mut progress, mut suspects) = (Progress::new(Unit::Bytes), Vec::new());
        progress.set_total(self.report.bytes);
        let checks = segments.into_iter().map(|(partition, segment)| async move {
            let result = match check_sizes(partition, segment, &inventory.segment(partition, segment.id)) {
                Ok(()) if arguments.deep => check_contents(store, partition, segment).await,
                result => result,
            };
            (partition, segment, result)
        });
        let mut checks = stream::iter(checks).buffered(CONCURRENT_READS);
        while let Some((partition, segment, result)) = checks.next().await {
            progress.advance(segment.bytes);
            match result {
                Err(error) if is_verdict(&error) => suspects.push((partition.clone(), segment.id, error)),
                other => other?,
            }
        }
        progress.finish();
        Ok(suspects)
    }

    /// Leaves only possible orphans in the inventory.
    fn forget_known_segments(&mut self) {
        for (partition, segments) in &mut self.inventory.partitions {
            let log = self.cluster.log(partition);
            segments.retain(|id, _| log.get(*id).is_none());
        }
    }

    fn check_coverage(&mut self, partition: &RemotePartition, offsets: std::ops::Range<i64>) {
        let log = self.cluster.log(partition);
        for gap in gaps(&log, &latest_history(None, &log), offsets) {
            let message = format!(
                "{}: the offsets {} to {} are in neither tier",
                name_of(partition),
                gap.start,
                gap.end - 1
            );
            self.report.add("gap", Some(partition), message);
        }
    }

    async fn check_owner_and_backups(&mut self) -> Result<(), StoreError> {
        match Owner::fetch(self.store).await {
            Ok(Some(owner)) if owner.metadata_topic_id != self.cluster.metadata_topic_id => {
                self.report.add(
                    "owner",
                    None,
                    format!("the objects belong to another cluster, {}", owner.cluster_id),
                );
            }
            Ok(_) => {}
            Err(error) => self.report.add_verdict(None, error)?,
        }
        for key in self.inventory.contested_backups().filter(|_| self.arguments.topics.is_empty()) {
            self.report.add(
                "restore",
                None,
                format!("a restore would use {key}, although a lower revision is newer"),
            );
        }
        // Branches of offsets are no problem of the store: an unclean election leaves one.
        let lineage =
            self.inventory.lineages.get(&Subject::Cluster).filter(|_| self.arguments.topics.is_empty());
        if let Some(other) = lineage.and_then(|it| it.contested().next_back()) {
            let message = format!(
                "{} is of another branch, so a restore needs --backup; once only the real cluster runs, \
                 `millstream tier resume` gives the others up",
                Subject::Cluster.key(other.revision)
            );
            self.report.add("restore", None, message);
        }
        let subjects = self.inventory.backups.keys().filter(|_| self.arguments.topics.is_empty());
        let mut reads = stream::iter(subjects)
            .map(|it| self.inventory.backup(self.store, *it))
            .buffered(CONCURRENT_READS);
        while let Some(read) = reads.next().await {
            read.map(drop).or_else(|error| self.report.add_verdict(None, error))?;
        }
        Ok(())
    }

    fn list_orphans(&mut self) {
        for partition in self.inventory.partitions.keys().filter(|it| self.arguments.selects(it)) {
            for (id, listed) in self.inventory.segments(partition) {
                let orphan =
                    |kind| Some(Orphan { bytes: listed.size(kind)?, key: listed.key(partition, id, kind) });
                self.report.orphans.extend(ObjectKind::ALL.into_iter().filter_map(orphan));
            }
        }
    }
}

impl Report {
    fn add(&mut self, kind: &'static str, of: Option<&RemotePartition>, message: String) {
        let (topic, partition) = of.map(|it| (it.topic.to_string(), it.index)).unzip();
        self.problems.push(Problem { kind, topic, partition, message });
    }

    /// Compares what a restore would bring back with a partition's log, unless a problem explains the
    /// difference.
    fn check_restore(
        &mut self,
        restored: &RestoredPartition,
        listed: &RemoteLog,
        log: std::ops::Range<i64>,
        last_tiered: i64,
    ) {
        let (of, end) = (&restored.partition, restored.prefix.offsets.end);
        if self
            .problems
            .iter()
            .any(|it| it.topic.as_deref() == Some(&of.topic) && it.partition == Some(of.index))
        {
            return;
        }
        let mut unlisted = restored.segments.iter().filter(|it| listed.get(it.id).is_none());
        let unlisted = unlisted.find(|it| it.last_offset > last_tiered && it.last_offset >= log.start);
        // The listing is not atomic, so a segment that was being copied may look like a gap.
        let (kind, finding) =
            match restored.gaps.iter().find(|gap| gap.end > log.start && gap.start <= last_tiered) {
                _ if end > log.end => (
                    "ahead",
                    format!("the store has offsets up to {}, but the log ends at {}", end - 1, log.end),
                ),
                _ if end.max(log.start) <= last_tiered => (
                    "restore",
                    format!("a restore would end at offset {end}, although {last_tiered} is copied"),
                ),
                Some(gap) => {
                    ("restore", format!("a restore would lack the offsets {} to {}", gap.start, gap.end - 1))
                }
                None => match unlisted {
                    Some(it) => (
                        "ahead",
                        format!(
                            "the store has a segment from offset {} that the cluster does not know",
                            it.start_offset
                        ),
                    ),
                    None => return,
                },
            };
        self.add(kind, Some(of), format!("{}: {finding}", name_of(of)));
    }

    /// Returns an error that is no verdict.
    fn add_verdict(&mut self, of: Option<&RemotePartition>, error: StoreError) -> Result<(), StoreError> {
        match error.kind {
            ErrorKind::NotFound => self.add("missing", of, error.message),
            ErrorKind::Corrupt => self.add("corrupt", of, error.message),
            _ => return Err(error),
        }
        Ok(())
    }

    fn print(&self, output: &mut Output<'_>) -> Result<(), Failure> {
        self.problems.iter().try_for_each(|it| output.message(&format!("{}: {}", it.kind, it.message)))?;
        if !self.has_backup {
            output.line("There is no backup of the cluster's settings, users and ACLs.")?;
        }
        output.line(&format!(
            "Checked {} ({}): {}, {} ({}).",
            count(self.segments, "segment"),
            format_size(self.bytes),
            count(self.problems.len() as u64, "problem"),
            count(self.orphans.len() as u64, "orphaned object"),
            format_size(self.orphans.iter().map(|it| it.bytes).sum()),
        ))
    }
}
