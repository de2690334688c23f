//! Planned changes of leaders. The old leader first lets its ISR catch up, and large changes go in steps, so
//! that no partition waits for thousands of others.

use std::collections::{BTreeMap, VecDeque};

use protocol::error_code::ErrorCode;
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::elect_leaders_response::ReplicaElectionResult;
use protocol::messages::poll_handovers_response::Handover;
use protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::elect_leaders::{ELECTIONS_PER_STEP, is_needed};
use super::proposal::{Election, Proposal};
use super::{BrokerEpoch, Controller};
use crate::machine::Decision;
use crate::metadata::{Image, MetadataRecord, NO_LEADER, Partition, Topic};

impl Controller {
    /// The leaderships that these records take from healthy brokers, by broker.
    pub fn planned_handovers(&self, records: &[MetadataRecord]) -> BTreeMap<i32, Vec<Handover>> {
        let mut handovers = BTreeMap::<i32, Vec<Handover>>::new();
        for (leader, handover) in records.iter().filter_map(|it| self.planned_handover(it)) {
            handovers.entry(leader).or_default().push(handover);
        }
        handovers
    }

    fn planned_handover(&self, record: &MetadataRecord) -> Option<(i32, Handover)> {
        let MetadataRecord::PartitionChange(change) = record else { return None };
        let before = self.image.topics.by_id(change.topic_id)?.partition(change.partition_id)?;
        let leader = self.image.brokers.get(&before.leader)?;
        let has_successor = change.leader >= 0 && change.leader != leader.id;
        let stays_in_sync = change.isr.as_ref().is_none_or(|isr| isr.contains(&leader.id));
        // A leader gives up a full disk or a damaged log by a change of its directory.
        let is_moved = change.replicas.is_some() || change.directories.is_some();
        let is_planned = stays_in_sync || is_moved || leader.is_in_controlled_shutdown;
        let handover = Handover {
            topic_id: change.topic_id,
            partition: before.index,
            leader_epoch: before.leader_epoch,
        };
        (has_successor && is_planned && !leader.is_fenced).then_some((leader.id, handover))
    }

    /// The next step of a controlled shutdown: it bars the broker from elections, gives some of its leaderships
    /// to other replicas, or takes it out of some ISRs. The reply is true if another step may follow.
    pub fn hand_over_some(&self, broker: &BrokerEpoch) -> Decision<MetadataRecord, bool> {
        let id = broker.broker_id;
        if self.check_broker_epoch(id, broker.broker_epoch).is_err() {
            return Decision::reply_only(false);
        }
        if let Some(record) = self.controlled_shutdown_record(broker) {
            return Decision { records: vec![record], reply: true };
        }
        let has_successor =
            |it: &MetadataRecord| matches!(it, MetadataRecord::PartitionChange(it) if it.leader >= 0);
        let follows = |it: &Partition| it.leader != id && it.leader != NO_LEADER && it.isr.contains(&id);
        let led = self.change_partitions(|it| (it.leader == id).then(|| Proposal::without(it, id)));
        let followed = self.change_partitions(|it| follows(it).then(|| Proposal::without(it, id)));
        let records: Vec<_> = led.filter(has_successor).chain(followed).take(ELECTIONS_PER_STEP).collect();
        Decision { reply: records.len() == ELECTIONS_PER_STEP, records }
    }
}

/// Splits a large election of preferred leaders into requests, and joins their responses.
#[derive(Debug)]
pub struct SteppedElection {
    /// Each remaining partition, with the position of its topic in `results`.
    remaining: VecDeque<(usize, i32)>,
    /// The positions of the topics in the last request.
    requested: Vec<usize>,
    results: Vec<ReplicaElectionResult>,
    /// Kafka: a request for all partitions omits those that need no election.
    omits_unneeded: bool,
}

impl SteppedElection {
    /// Returns `None` if the request needs no steps.
    pub fn of(request: &ElectLeadersRequest, image: &Image) -> Option<Self> {
        if request.election_type != 0 {
            return None;
        }
        let needed = |topic: &Topic| {
            let needed = topic.partitions().iter().filter(|it| is_needed(it, Election::Preferred));
            TopicPartitions { topic: topic.name.to_string(), partitions: needed.map(|it| it.index).collect() }
        };
        let topics =
            request.topic_partitions.clone().unwrap_or_else(|| image.topics.iter().map(needed).collect());
        let mut this = Self {
            remaining: VecDeque::new(),
            requested: Vec::new(),
            results: Vec::new(),
            omits_unneeded: request.topic_partitions.is_none(),
        };
        for (position, TopicPartitions { topic, partitions }) in topics.into_iter().enumerate() {
            this.remaining.extend(partitions.into_iter().map(|index| (position, index)));
            this.results.push(ReplicaElectionResult { topic, partition_result: Vec::new() });
        }
        (this.remaining.len() > ELECTIONS_PER_STEP).then_some(this)
    }

    /// The next request, whose response must be [recorded](Self::record).
    pub fn next_step(&mut self) -> Option<ElectLeadersRequest> {
        let count = self.remaining.len().min(ELECTIONS_PER_STEP);
        let step: Vec<_> = self.remaining.drain(..count).collect();
        let runs = step.chunk_by(|one, next| one.0 == next.0);
        self.requested = runs.clone().map(|run| run[0].0).collect();
        let topics = runs.map(|run| TopicPartitions {
            topic: self.results[run[0].0].topic.clone(),
            partitions: run.iter().map(|(_, index)| *index).collect(),
        });
        (count > 0)
            .then(|| ElectLeadersRequest { topic_partitions: Some(topics.collect()), ..Default::default() })
    }

    pub fn record(&mut self, response: ElectLeadersResponse) {
        assert_eq!(response.replica_election_results.len(), self.requested.len(), "each topic has a result");
        for (position, mut result) in self.requested.drain(..).zip(response.replica_election_results) {
            if self.omits_unneeded {
                result.partition_result.retain(|it| it.error_code != ErrorCode::ELECTION_NOT_NEEDED.0);
            }
            self.results[position].partition_result.extend(result.partition_result);
        }
    }

    pub fn finish(self) -> ElectLeadersResponse {
        ElectLeadersResponse { replica_election_results: self.results, ..Default::default() }
    }
}

#[cfg(test)]
mod tests;
