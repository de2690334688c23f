//! Reads partitions from their leaders in rounds. A round sends one Fetch request to every leader, and the
//! caller then reads the records of the responses.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use bytes::Bytes;
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchRequest, FetchResponse};
use protocol::records::aborted::AbortedFilter;
use protocol::records::compression::Decompressor;
use protocol::records::legacy::entries;
use protocol::records::record::Record;

use crate::Client;
use crate::admin::{Isolation, Topic};
use crate::connection::Pending;
use crate::error::ClientError;
use crate::withheld::WithheldSearch;

#[derive(Clone, Copy, Debug)]
pub struct FetchSettings {
    /// How long a leader waits for new records.
    pub wait_ms: i32,
    /// For each leader, which exceeds it if the first batch is larger.
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
    pub isolation: Isolation,
}

/// The offset at which to read a partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchPosition<'a> {
    pub topic: &'a Topic,
    pub partition: i32,
    pub offset: i64,
}

/// The outcome of a round. Each partition succeeds or fails independently.
#[derive(Default)]
pub struct Round {
    /// In the order of the positions.
    pub fetched: Vec<Fetched>,
    /// The partitions whose logs do not have the offset.
    pub out_of_range: Vec<(String, i32)>,
    pub errors: Vec<ClientError>,
    /// How long a quota keeps a leader from reading the next request on its connection.
    pub throttle: Duration,
}

/// One partition of a Fetch response.
pub struct Fetched {
    pub topic: String,
    leader: i32,
    offset: i64,
    isolation: Isolation,
    response: PartitionData,
}

/// A record and where it came from.
pub struct Consumed<'a> {
    pub partition: i32,
    pub leader: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub is_log_append_time: bool,
    /// In a share group, 1 for the first delivery.
    pub delivery_count: Option<i16>,
    pub record: &'a Record<'a>,
}

/// A batch that is corrupt, or too large when it is decompressed.
#[derive(Debug, thiserror::Error)]
#[error("{topic} [{partition}] from offset {offset}: {why}")]
pub struct UnreadableBatch {
    topic: String,
    partition: i32,
    offset: i64,
    why: String,
}

/// The first Fetch version that identifies topics by ID.
const FETCH_IDS_FROM: i16 = 13;
/// The session epoch for a full fetch request without a fetch session.
const NO_SESSION_EPOCH: i32 = -1;

/// A fetch whose response only signals that a partition has records, or that the wait is over.
pub struct Watch {
    pub leader: i32,
    pending: Pending,
}

impl Client {
    /// Starts to wait for records without blocking. Once [`Client::socket`] is readable, call
    /// [`Self::end_watch`].
    pub(crate) fn watch(
        &mut self,
        position: FetchPosition<'_>,
        wait_ms: i32,
        isolation: Isolation,
    ) -> Result<Watch, ClientError> {
        let settings = FetchSettings { wait_ms, bytes_max: 1, partition_bytes_max: 1, isolation };
        let leader = position.topic.leader(position.partition)?;
        let request =
            requests(&[position], settings, false, &mut Vec::new()).remove(&leader).expect("it has a leader");
        Ok(Watch {
            leader,
            pending: self.send(leader, &request, position.topic.version_max(FETCH_IDS_FROM))?,
        })
    }

    /// Discards the response. The next fetch finds the records, or the error.
    pub fn end_watch(&mut self, Watch { leader, pending }: Watch) {
        let _ = self.receive::<FetchResponse>(leader, &pending);
    }

    /// Fetches once from every leader. Earlier positions get the bytes first.
    pub fn fetch(&mut self, positions: &[FetchPosition<'_>], settings: FetchSettings) -> Round {
        self.fetch_round(positions, settings, false)
    }

    /// With `checks_epochs`, a replaced leader rejects the fetch instead of serving it as a follower, which
    /// may be slow or stalled. The caller must then refresh its metadata.
    pub(crate) fn fetch_round(
        &mut self,
        positions: &[FetchPosition<'_>],
        settings: FetchSettings,
        checks_epochs: bool,
    ) -> Round {
        let (mut round, mut in_flight, mut responses) = (Round::default(), Vec::new(), BTreeMap::new());
        let version_max = positions.iter().map(|it| it.topic.version_max(FETCH_IDS_FROM)).min();
        for (leader, request) in requests(positions, settings, checks_epochs, &mut round.errors) {
            match self.send(leader, &request, version_max.unwrap_or(i16::MAX)) {
                Ok(pending) => in_flight.push((leader, pending)),
                Err(error) => round.errors.push(error),
            }
        }
        let names: BTreeMap<_, _> = positions.iter().map(|it| (it.topic.id, &it.topic.name)).collect();
        for (leader, pending) in in_flight {
            let topics = self.receive(leader, &pending).and_then(|response: FetchResponse| {
                let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
                round.throttle = round.throttle.max(throttle);
                let what = || format!("cannot consume from node {leader}");
                ClientError::check(response.error_code, None, what).map(|()| response.responses)
            });
            for topic in topics.map_err(|error| round.errors.push(error)).unwrap_or_default() {
                let by_id = names.get(&topic.topic_id).filter(|_| !topic.topic_id.is_zero());
                let name = by_id.copied().unwrap_or(&topic.topic);
                let keyed = |it: PartitionData| ((name.clone(), it.partition_index), (leader, it));
                responses.extend(topic.partitions.into_iter().map(keyed));
            }
        }
        for &FetchPosition { topic, partition, offset } in positions {
            let (key, isolation) = ((topic.name.clone(), partition), settings.isolation);
            let Some((leader, response)) = responses.remove(&key) else { continue };
            match ErrorCode(response.error_code) {
                ErrorCode::NONE => {
                    round.fetched.push(Fetched { topic: key.0, leader, offset, isolation, response })
                }
                ErrorCode::OFFSET_OUT_OF_RANGE => round.out_of_range.push(key),
                code => {
                    let what = format!("cannot consume {} [{partition}]", topic.name);
                    round.errors.push(ClientError::Rejected { what, code, message: None });
                }
            }
        }
        round
    }
}

impl Fetched {
    /// Wraps batches that need no filtering of aborted transactions.
    pub(crate) fn of_batches(topic: &str, partition: i32, leader: i32, offset: i64, batches: Bytes) -> Self {
        let response =
            PartitionData { partition_index: partition, records: Some(batches), ..Default::default() };
        Self { topic: topic.to_owned(), leader, offset, isolation: Isolation::ReadUncommitted, response }
    }

    pub fn partition(&self) -> i32 {
        self.response.partition_index
    }

    /// The last one may be incomplete.
    pub fn batches(&self) -> &[u8] {
        self.response.records.as_deref().unwrap_or_default()
    }

    /// Whether the partition has records at the offset, but the broker has not sent any. It may be waiting
    /// for its object store.
    pub fn is_delayed(&self) -> bool {
        let end = match self.isolation {
            Isolation::ReadCommitted => self.response.last_stable_offset,
            Isolation::ReadUncommitted => self.response.high_watermark,
        };
        self.batches().is_empty() && self.offset < end
    }

    /// The offsets that are left, if an open transaction keeps the broker from sending any of them.
    pub fn unstable_offsets(&self) -> Option<Range<i64>> {
        let PartitionData { last_stable_offset, high_watermark, .. } = self.response;
        let is_held = self.isolation == Isolation::ReadCommitted && self.batches().is_empty();
        (is_held && (last_stable_offset..high_watermark).contains(&self.offset))
            .then_some(self.offset..high_watermark)
    }

    /// False if the response shows that only open and aborted transactions come before `stop`.
    pub(crate) fn may_have_committed_records(&self, stop: i64) -> bool {
        let mut search = WithheldSearch::new(self.offset..stop);
        search.accept(self.batches(), self.response.high_watermark).unwrap_or(true)
    }

    /// Passes the records before `stop` to `handler`. Unless it breaks, returns the partition's next offset.
    pub fn read<B>(
        &self,
        stop: i64,
        decompressor: &mut Decompressor,
        decompressed_bytes_max: usize,
        mut handler: impl FnMut(&Consumed<'_>) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B, i64>, UnreadableBatch> {
        let bytes = self.batches();
        let mut aborted =
            AbortedFilter::new(self.response.aborted_transactions.as_deref().unwrap_or_default());
        let mut next = self.offset;
        for entry in entries(bytes) {
            let entry = entry.map_err(|error| self.unreadable(next, &error))?;
            let batch = entry.batch();
            let is_hidden = match self.isolation {
                Isolation::ReadCommitted => aborted.should_skip(&batch),
                Isolation::ReadUncommitted => batch.is_control(),
            };
            // A response starts with the batch that contains the offset, so it may include earlier offsets.
            if batch.last_offset() < next || next >= stop {
                continue;
            }
            batch.verify_crc().map_err(|error| self.unreadable(next, &error))?;
            let records =
                (!is_hidden).then(|| batch.records(decompressor, decompressed_bytes_max)).transpose();
            for record in records.map_err(|error| self.unreadable(next, &error))?.into_iter().flatten() {
                let record = record.map_err(|error| self.unreadable(next, &error))?;
                let consumed = Consumed {
                    partition: self.partition(),
                    leader: self.leader,
                    offset: batch.offset_of(&record),
                    timestamp: batch.timestamp_of(&record),
                    is_log_append_time: batch.has_log_append_time(),
                    delivery_count: None,
                    record: &record,
                };
                if (next..stop).contains(&consumed.offset)
                    && let ControlFlow::Break(reason) = handler(&consumed)
                {
                    return Ok(ControlFlow::Break(reason));
                }
            }
            next = batch.next_offset().min(stop);
        }
        if !bytes.is_empty() && next == self.offset {
            return Err(self.unreadable(next, &"the broker returned no complete batch"));
        }
        Ok(ControlFlow::Continue(next))
    }

    fn unreadable(&self, offset: i64, why: &dyn std::fmt::Display) -> UnreadableBatch {
        UnreadableBatch {
            topic: self.topic.clone(),
            partition: self.partition(),
            offset,
            why: why.to_string(),
        }
    }
}

/// Returns the request for each leader, and adds the partitions that have none to `errors`.
fn requests(
    positions: &[FetchPosition<'_>],
    settings: FetchSettings,
    checks_epochs: bool,
    errors: &mut Vec<ClientError>,
) -> BTreeMap<i32, FetchRequest> {
    let mut requests = BTreeMap::new();
    for &FetchPosition { topic, partition, offset } in positions {
        let Ok(leader) = topic.leader(partition).map_err(|error| errors.push(error)) else { continue };
        let request = requests.entry(leader).or_insert_with(|| FetchRequest {
            max_wait_ms: settings.wait_ms,
            min_bytes: 1,
            max_bytes: settings.bytes_max,
            isolation_level: settings.isolation.level(),
            session_epoch: NO_SESSION_EPOCH,
            ..Default::default()
        });
        let replicated = topic.partition(partition).filter(|it| checks_epochs && it.replicas.len() > 1);
        let partition = FetchPartition {
            partition,
            current_leader_epoch: replicated.map_or(-1, |it| it.leader_epoch),
            fetch_offset: offset,
            partition_max_bytes: settings.partition_bytes_max,
            ..Default::default()
        };
        match request.topics.last_mut() {
            Some(last) if last.topic == topic.name => last.partitions.push(partition),
            _ => request.topics.push(FetchTopic {
                topic: topic.name.clone(),
                topic_id: topic.id,
                partitions: vec![partition],
            }),
        }
    }
    requests
}
