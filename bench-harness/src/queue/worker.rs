//! A worker's share session with one broker. Like Kafka's share consumer, it has one request in flight, and
//! each fetch carries the acknowledgements of the previous one.

use protocol::ids::Uuid;
use protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use protocol::records::batch::batches;
use protocol::records::compression::Decompressor;

use super::ledger::Ledger;
use super::load::{Load, NEWEST, TIMEOUT};
use crate::client::connection::{Connection, RESPONSE_BYTES_MAX};
use crate::client::error::ClientError;
use crate::client::security::Security;
use crate::clock;
use crate::failure::Failure;
use crate::latency::{self, Histogram};
use crate::payload::Stamp;
use crate::stop::Stop;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
/// Short, because the acknowledgements of a partition's last records are confirmed only after this wait.
const FETCH_WAIT_MS: i32 = 50;

pub(super) struct Worker<'a> {
    load: &'a Load,
    connection: Connection,
    /// The next request. It has exactly one topic.
    request: ShareFetchRequest,
    /// The partition and offset of each record that the next request accepts.
    accepting: Vec<(i32, i64)>,
    decompressor: Decompressor,
    stats: WorkerStats,
}

pub(super) struct WorkerStats {
    pub(super) delivered: u64,
    pub(super) redelivered: u64,
    /// The latencies of the fetches that carried acknowledgements.
    pub(super) acknowledge: Histogram,
}

impl<'a> Worker<'a> {
    pub(super) fn connect(
        leader: &str,
        security: &Security,
        (group, member): (&str, &str),
        (topic_id, partitions): (Uuid, &[i32]),
        load: &'a Load,
    ) -> Result<Self, ClientError> {
        let partition = |index: &i32| FetchPartition { partition_index: *index, ..Default::default() };
        let request = ShareFetchRequest {
            group_id: Some(group.to_owned()),
            member_id: Some(member.to_owned()),
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: load.max_bytes,
            max_records: load.max_records,
            batch_size: load.max_records,
            share_acquire_mode: load.record_limit.into(),
            topics: vec![FetchTopic { topic_id, partitions: partitions.iter().map(partition).collect() }],
            ..Default::default()
        };
        Ok(Self {
            load,
            connection: Connection::open(leader, security, TIMEOUT)?,
            request,
            accepting: Vec::new(),
            decompressor: Decompressor::new(),
            stats: WorkerStats { delivered: 0, redelivered: 0, acknowledge: latency::histogram() },
        })
    }

    pub(super) fn run(mut self, ledger: &Ledger, stop: &Stop) -> Result<WorkerStats, Failure> {
        while !stop.is_set() {
            let partitions = self.fetch()?;
            ledger.accept(&self.accepting)?;
            self.accepting.clear();
            for partition in partitions.iter().filter(|it| !it.acquired_records.is_empty()) {
                verify(partition, &mut self.decompressor)?;
                let (partition_index, ranges) =
                    (partition.partition_index, partition.acquired_records.iter());
                let acknowledgement_batches =
                    ranges.map(|it| self.acknowledge(partition_index, it)).collect();
                self.request.topics[0]
                    .partitions
                    .push(FetchPartition { partition_index, acknowledgement_batches });
            }
        }
        Ok(self.stats)
    }

    /// Sends the next request, and fails unless all its acknowledgements are confirmed.
    fn fetch(&mut self) -> Result<Vec<PartitionData>, Failure> {
        let sent_ns = clock::now_ns();
        let response: ShareFetchResponse = self.connection.call(&self.request, NEWEST)?;
        let mut unconfirmed = std::mem::take(&mut self.request.topics[0].partitions);
        unconfirmed.retain(|it| !it.acknowledgement_batches.is_empty());
        if !unconfirmed.is_empty() {
            latency::record(&mut self.stats.acknowledge, clock::now_ns() - sent_ns);
        }
        ClientError::check(response.error_code, response.error_message, || "ShareFetch failed".to_owned())?;
        self.request.share_session_epoch = self.request.share_session_epoch.checked_add(1).unwrap_or(1);
        let mut partitions: Vec<_> = response.responses.into_iter().flat_map(|it| it.partitions).collect();
        for it in &mut partitions {
            let index = it.partition_index;
            ClientError::check(it.error_code, it.error_message.take(), || {
                format!("cannot fetch partition {index}")
            })?;
            ClientError::check(it.acknowledge_error_code, it.acknowledge_error_message.take(), || {
                format!("cannot acknowledge records of partition {index}")
            })?;
            unconfirmed.retain(|it| it.partition_index != index);
        }
        if !unconfirmed.is_empty() {
            return Err(Failure::failed("a ShareFetch response omits a partition with acknowledgements"));
        }
        Ok(partitions)
    }

    fn acknowledge(&mut self, partition: i32, range: &AcquiredRecords) -> AcknowledgementBatch {
        let AcquiredRecords { first_offset, last_offset, delivery_count } = *range;
        let is_accepted = |offset: &i64| delivery_count > 1 || !self.load.is_released(*offset);
        let (offsets, before) = (first_offset..=last_offset, self.accepting.len());
        let count = offsets.clone().count();
        self.accepting.extend(offsets.clone().filter(is_accepted).map(|offset| (partition, offset)));
        let acknowledge_types = if self.accepting.len() - before == count {
            vec![ACCEPT]
        } else {
            offsets.map(|offset| if is_accepted(&offset) { ACCEPT } else { RELEASE }).collect()
        };
        self.stats.delivered += count as u64;
        self.stats.redelivered += if delivery_count > 1 { count as u64 } else { 0 };
        AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
    }
}

/// Checks that the response has, for each acquired offset, the record that was produced there.
fn verify(partition: &PartitionData, decompressor: &mut Decompressor) -> Result<(), Failure> {
    let index = partition.partition_index;
    let mut acquired = partition.acquired_records.iter().flat_map(|it| it.first_offset..=it.last_offset);
    let mut next = acquired.next();
    for batch in batches(&partition.records).map_while(Result::ok) {
        if next.is_none_or(|offset| offset > batch.last_offset()) {
            continue;
        }
        let records = batch.records(decompressor, RESPONSE_BYTES_MAX).into_iter().flatten();
        for record in records.map_while(Result::ok) {
            let offset = batch.offset_of(&record);
            let is_in_place = |stamp: Stamp| (stamp.slot, stamp.sequence) == (index as u32, offset as u64);
            if next == Some(offset) && record.value.and_then(Stamp::read).is_some_and(is_in_place) {
                next = acquired.next();
            }
        }
    }
    next.map_or(Ok(()), |offset| {
        Err(Failure::failed(format!("acquired offset {offset} of partition {index} is missing or corrupt")))
    })
}

#[cfg(test)]
mod tests {
    use protocol::records::compression::Codec;

    use super::*;
    use crate::client::batch::{BatchPool, ProducerIdentity};
    use crate::payload::Bodies;
    use crate::random::Random;

    #[test]
    fn missing_misplaced_and_corrupt_records_are_found() {
        let mut bodies = Bodies::new(100, 1.0, false, Random::new(1));
        let mut batch = BatchPool::default().open(0, 0, 0);
        for sequence in 0..5 {
            batch.push(
                &Stamp { run: 0, producer: 0, slot: 2, sequence, intended_ns: 0 },
                None,
                bodies.next(),
                0,
            );
        }
        batch.seal(Codec::None, ProducerIdentity::NONE);
        let is_valid = |partition_index, records: &[u8], last_offset| {
            let acquired_records = vec![AcquiredRecords { first_offset: 1, last_offset, delivery_count: 1 }];
            let records = records.to_vec().into();
            let partition =
                PartitionData { partition_index, records, acquired_records, ..Default::default() };
            verify(&partition, &mut Decompressor::new()).is_ok()
        };
        let (intact, mut corrupt) = (batch.encoded(), batch.encoded().to_vec());
        corrupt[intact.len() - 5] ^= 1;
        assert!(is_valid(2, intact, 4) && is_valid(2, &corrupt, 3));
        assert!(!is_valid(2, intact, 5) && !is_valid(1, intact, 4) && !is_valid(2, &corrupt, 4));
    }
}
