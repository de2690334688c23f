//! Compares the bucket, the metadata topic and the brokers' disks with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use cluster::metadata::{Image, ResourceKind, Topic};
use protocol::records::batch::batches;
use protocol::records::record::records;
use server::simulated::with_image;
use storage::data_dir::partition_dir_name;
use tiering::metadata::{METADATA_TOPIC, Record, RemoteMetadata};
use tiering::segment::{RemotePartition, RemoteSegment, SegmentState};

use super::MINIMAL_RETENTIONS;
use super::objects::{StoredSegment, contiguous_end, stem_of};
use crate::bucket::Bucket;
use crate::client::{Client, check_error_code};
use crate::clients::{Clients, retry_until_ok};
use crate::consumer::{fetch_once, fetch_request, log_start_offset};
use crate::node::Node;
use crate::stored_log::base_offsets;
use crate::world::World;

/// Its parts are read one after another, so they agree only while no copy or deletion makes progress.
pub(crate) struct TierState {
    partitions: Vec<TieredPartition>,
    metadata: RemoteMetadata,
    stored: BTreeMap<String, StoredSegment>,
}

struct TieredPartition {
    id: RemotePartition,
    log_start_offset: i64,
    leader: i32,
    /// The base offsets of the local segments of each running replica.
    replicas: BTreeMap<i32, Vec<i64>>,
    /// Whether local retention soon allows no segment but the last that has records.
    has_minimal_retention: bool,
}

impl TierState {
    /// Every tiered partition and every metadata partition must get a leader. No client may be running.
    pub(crate) fn read(clients: &Clients, brokers: &[Node], bucket: &Bucket) -> Self {
        let image = latest_image(brokers);
        let mut partitions = Vec::new();
        for topic in image.topics.iter().filter(|it| has_setting(&image, it, "remote.storage.enable", "true"))
        {
            for partition in topic.partitions() {
                let id = RemotePartition {
                    topic_id: topic.id,
                    index: partition.index,
                    topic: (*topic.name).into(),
                };
                let directory = partition_dir_name(&id.topic, id.index);
                let replicas =
                    brokers.iter().filter(|it| it.is_open() && partition.replicas.contains(&it.id));
                partitions.push(TieredPartition {
                    // Order: local deletion follows the log start offset and the metadata.
                    replicas: replicas.map(|node| (node.id, base_offsets(&node.disk, &directory))).collect(),
                    log_start_offset: read_log_start_offset(clients, id.clone()),
                    leader: partition.leader,
                    has_minimal_retention: MINIMAL_RETENTIONS
                        .iter()
                        .any(|(name, value)| has_setting(&image, topic, name, value)),
                    id,
                });
            }
        }
        let metadata = read_metadata(clients, brokers);
        Self { partitions, metadata, stored: StoredSegment::all(&bucket.objects) }
    }

    /// Describes a violation, or work that is left.
    pub(crate) fn problem(&self) -> Option<String> {
        let backlog = || self.partitions.iter().find_map(|it| self.backlog(it));
        self.violation().or_else(backlog).or_else(|| self.stale_segment()).or_else(|| self.orphan())
    }

    /// Describes a finished copy that the bucket lacks, or records that a replica deleted without one.
    pub(crate) fn violation(&self) -> Option<String> {
        let missing = self.listed().find_map(|(partition, segment)| {
            let stem = stem_of(partition, segment);
            let is_intact = self.stored.get(&stem).is_some_and(|it| {
                let has_end = it.offsets().end == segment.last_offset + 1;
                it.is_complete() && it.log.len() as u64 == segment.bytes && has_end
            });
            (segment.state == SegmentState::CopyFinished && !is_intact)
                .then(|| format!("{stem} is listed, but missing or different in the bucket: {segment:?}"))
        });
        missing.or_else(|| {
            self.partitions.iter().find_map(|it| {
                let copied = self.copied_end(it);
                let (broker, local) = it.replicas.iter().find(|(_, local)| local.first() > Some(&copied))?;
                Some(format!("{:?} is copied up to {copied}, but broker {broker} has only {local:?}", it.id))
            })
        })
    }

    fn backlog(&self, partition: &TieredPartition) -> Option<String> {
        let copied = self.copied_end(partition);
        partition.replicas.iter().find_map(|(broker, local)| {
            let must_copy = *broker == partition.leader && local.last() > Some(&copied);
            // The last segment may be empty.
            let must_delete = partition.has_minimal_retention && local.len() > 2 && local[1] <= copied;
            (must_copy || must_delete).then(|| {
                format!(
                    "{:?} is copied up to {copied}, and broker {broker} still has {local:?}",
                    partition.id
                )
            })
        })
    }

    /// Describes a listed segment that no tiered partition needs.
    fn stale_segment(&self) -> Option<String> {
        self.listed().find_map(|(id, segment)| {
            let partition = self.partitions.iter().find(|it| it.id == *id);
            let is_needed = partition.is_some_and(|it| match segment.state {
                // A former leader may yet finish it.
                SegmentState::CopyStarted => self.copied_end(it) <= segment.last_offset,
                SegmentState::CopyFinished => it.log_start_offset <= segment.last_offset,
                SegmentState::DeleteStarted | SegmentState::DeleteFinished => false,
            });
            let start = partition.map(|it| it.log_start_offset);
            (!is_needed).then(|| format!("{id:?} starts at {start:?}, and still lists {segment:?}"))
        })
    }

    fn orphan(&self) -> Option<String> {
        let listed: BTreeSet<_> = self.listed().map(|(partition, it)| stem_of(partition, it)).collect();
        self.stored.keys().find(|stem| !listed.contains(*stem)).map(|stem| format!("{stem} is an orphan"))
    }

    fn listed(&self) -> impl Iterator<Item = (&RemotePartition, &RemoteSegment)> {
        self.metadata.iter().flat_map(|(partition, log)| log.segments().map(move |it| (partition, &**it)))
    }

    fn copied_end(&self, partition: &TieredPartition) -> i64 {
        let own =
            self.listed().filter(|(id, it)| **id == partition.id && it.state == SegmentState::CopyFinished);
        contiguous_end(partition.log_start_offset, own.map(|(_, it)| it.start_offset..it.last_offset + 1))
    }
}

/// Fails if the tier still has a problem after two minutes.
#[track_caller]
pub(crate) fn await_settled(world: &World, read: impl Fn() -> TierState) {
    eventually(world, || read().problem());
}

/// Runs the simulation until `problem` returns `None`. Fails after two minutes.
#[track_caller]
pub(super) fn eventually(world: &World, problem: impl Fn() -> Option<String>) {
    let until_ms = world.wall_ms() + 120_000;
    while let Some(problem) = problem() {
        assert!(world.wall_ms() < until_ms, "{problem}");
        world.run_for(Duration::from_secs(1));
    }
}

/// Fails if a broker has ever found a second branch of backups, or looked for the marker of `tier resume`. A
/// backlog would not show a conflict that the next election has cleared.
pub(super) fn check_no_conflict(bucket: &Bucket) {
    let requests = bucket.requests.borrow();
    if let Some(request) = requests.iter().find(|it| it.key.ends_with(".contested")) {
        panic!("a restore would have to choose between backups: {request:?}");
    }
    if let Some(request) = requests.iter().find(|it| it.key.starts_with("_millstream/backup/resumed/")) {
        panic!("broker {} has waited for `tier resume`", request.node);
    }
}

/// Consumes the metadata topic up to its high watermarks.
pub(crate) fn read_metadata(clients: &Clients, brokers: &[Node]) -> RemoteMetadata {
    let count = latest_image(brokers).topics.by_name(METADATA_TOPIC).map_or(0, |it| it.partitions().len());
    let mut metadata = RemoteMetadata::default();
    for index in 0..count as i32 {
        let brokers = clients.brokers.clone();
        let reading = retry_until_ok(async move || read_records(&brokers, index).await);
        // Retries and deposed leaders write records that have no effect.
        clients.wait_for(METADATA_TOPIC, reading).into_iter().for_each(|record| _ = metadata.apply(record));
    }
    metadata
}

async fn read_records(brokers: &[SocketAddr], index: i32) -> io::Result<Vec<Record>> {
    let mut client = Client::connect_to_leader(brokers, (METADATA_TOPIC, index), &mut 0, "reader").await?;
    let (mut read, mut position) = (Vec::new(), 0);
    loop {
        let found = fetch_once(&mut client, &fetch_request((METADATA_TOPIC, index), position, 0)).await?;
        check_error_code(found.error_code)?;
        for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            for record in records(batch.records_bytes(), batch.count()) {
                let value = record.expect("a complete record").value.expect("a value");
                read.push(Record::decode(value).expect("a valid record"));
            }
            position = batch.next_offset();
        }
        if position >= found.high_watermark {
            return Ok(read);
        }
    }
}

fn read_log_start_offset(clients: &Clients, id: RemotePartition) -> i64 {
    let (brokers, what) = (clients.brokers.clone(), format!("the log start offset of {id:?}"));
    let attempt = async move || {
        let partition = (&*id.topic, id.index);
        let mut client = Client::connect_to_leader(&brokers, partition, &mut 0, "reader").await?;
        log_start_offset(&mut client, partition).await
    };
    clients.wait_for(&what, retry_until_ok(attempt))
}

pub(super) fn latest_image(brokers: &[Node]) -> Image {
    let images = brokers.iter().filter_map(|node| node.inspect(|| with_image(Image::clone)));
    images.max_by_key(|image| image.offset).expect("a broker is running")
}

fn has_setting(image: &Image, topic: &Topic, name: &str, value: &str) -> bool {
    image.configs.of(ResourceKind::Topic, &topic.name).and_then(|it| it.get(name)) == Some(value)
}
