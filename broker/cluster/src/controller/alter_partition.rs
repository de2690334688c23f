//! AlterPartition: a leader changes its partition's ISR, or reports that it has recovered. This is also how
//! a reassignment usually completes, and how a leader that is slower than its followers hands over.

use protocol::error_code::ErrorCode;
use protocol::messages::alter_partition_request::{self as request, BrokerState};
use protocol::messages::alter_partition_response::{PartitionData, TopicData};
use protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};

use super::Controller;
use super::election::Elector;
use super::proposal::{Election, PendingChanges, Proposal};
use crate::machine::Decision;
use crate::metadata::features::FAST_FAILOVER;
use crate::metadata::topics::LeaderRecovery;
use crate::metadata::{MetadataRecord, Partition, Topic};

/// The broker epoch of an ISR member that is not to be checked.
const ANY_EPOCH: i64 = -1;

impl Controller {
    pub(crate) fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
    ) -> Decision<MetadataRecord, AlterPartitionResponse> {
        if let Err(stale) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            let error_code = stale.code.0;
            return Decision::reply_only(AlterPartitionResponse { error_code, ..Default::default() });
        }
        let (defaults, mut pending) = (self.elector(), PendingChanges::default());
        let topics = request.topics.iter().map(|requested| {
            let topic = self.image.topics.by_id(requested.topic_id).map(|it| (it, defaults.for_topic(it)));
            let partitions = requested.partitions.iter().map(|wanted| {
                let altered = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_ID).and_then(|(topic, elector)| {
                    self.alter_isr(request.broker_id, topic, &elector, wanted, &mut pending)
                });
                altered.unwrap_or_else(|code| PartitionData {
                    partition_index: wanted.partition_index,
                    error_code: code.0,
                    ..PartitionData::default()
                })
            });
            TopicData { topic_id: requested.topic_id, partitions: partitions.collect() }
        });
        let reply = AlterPartitionResponse { topics: topics.collect(), ..Default::default() };
        Decision { records: pending.records, reply }
    }

    fn alter_isr(
        &self,
        sender: i32,
        topic: &Topic,
        elector: &Elector<'_>,
        wanted: &request::PartitionData,
        pending: &mut PendingChanges,
    ) -> Result<PartitionData, ErrorCode> {
        let (index, unknown) = (wanted.partition_index, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let partition = pending.partition(topic, index).ok_or(unknown)?;
        check_epochs(sender, partition, wanted)?;
        let proposal = proposal(partition, wanted)?;
        if !proposal.isr.contains(&sender) && !self.may_hand_over(elector, &proposal) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        if !members(wanted).all(|member| self.may_join_isr(&member)) {
            return Err(ErrorCode::INELIGIBLE_REPLICA);
        }
        if let Some(change) = elector.decide(topic, proposal) {
            pending.push(topic, change);
        }
        let partition = pending.partition(topic, index).ok_or(unknown)?;
        // The change was made, and the sender handed over or was removed by a completed reassignment.
        if partition.leader != sender {
            return Err(ErrorCode::NEW_LEADER_ELECTED);
        }
        Ok(PartitionData {
            partition_index: index,
            error_code: ErrorCode::NONE.0,
            leader_id: partition.leader,
            leader_epoch: partition.leader_epoch,
            isr: partition.isr.to_vec(),
            leader_recovery_state: partition.recovery.code(),
            partition_epoch: partition.partition_epoch,
        })
    }

    /// Whether the leader may leave the ISR, which Kafka never permits. Enough members must remain, and each
    /// must be able to succeed it.
    fn may_hand_over(&self, elector: &Elector<'_>, next: &Proposal<'_>) -> bool {
        let leader = self.image.brokers.get(&next.partition.leader);
        leader.is_some_and(|it| it.features.contains_key(FAST_FAILOVER.name))
            && next.isr.len() >= elector.min_isr(next).max(2)
            && next.isr.iter().all(|id| next.partition.isr.contains(id) && elector.may_lead(next, *id))
    }

    /// A broker that has registered again since it fetched may have lost what it fetched (KIP-903).
    fn may_join_isr(&self, member: &BrokerState) -> bool {
        let broker = self.image.brokers.get(&member.broker_id);
        broker.is_some_and(|it| it.is_active() && [ANY_EPOCH, it.epoch].contains(&member.broker_epoch))
    }
}

/// The proposed ISR. Version 2 has no broker epochs.
fn members(wanted: &request::PartitionData) -> impl Iterator<Item = BrokerState> {
    let unchecked =
        wanted.new_isr.iter().map(|&broker_id| BrokerState { broker_id, broker_epoch: ANY_EPOCH });
    unchecked.chain(wanted.new_isr_with_epochs.iter().cloned())
}

/// Checks that the sender leads the partition and knows its current state.
fn check_epochs(
    sender: i32,
    partition: &Partition,
    wanted: &request::PartitionData,
) -> Result<(), ErrorCode> {
    if wanted.leader_epoch > partition.leader_epoch || wanted.partition_epoch > partition.partition_epoch {
        // The sender has seen records that this controller lacks, so another one must be active.
        Err(ErrorCode::NOT_CONTROLLER)
    } else if wanted.leader_epoch < partition.leader_epoch {
        Err(ErrorCode::FENCED_LEADER_EPOCH)
    } else if sender != partition.leader {
        Err(ErrorCode::INVALID_REQUEST)
    } else if wanted.partition_epoch < partition.partition_epoch {
        Err(ErrorCode::INVALID_UPDATE_VERSION)
    } else {
        Ok(())
    }
}

/// Validates the proposed ISR and recovery state.
fn proposal<'a>(
    partition: &'a Partition,
    wanted: &request::PartitionData,
) -> Result<Proposal<'a>, ErrorCode> {
    let mut isr = Vec::new();
    for BrokerState { broker_id, .. } in members(wanted) {
        if isr.contains(&broker_id) || !partition.replicas.contains(&broker_id) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        isr.push(broker_id);
    }
    // Only an election starts a recovery, and no follower joins before it ends.
    let recovery = match wanted.leader_recovery_state {
        code if code == LeaderRecovery::Recovered.code() => LeaderRecovery::Recovered,
        code if code == partition.recovery.code() && isr.len() == 1 => LeaderRecovery::Recovering,
        _ => return Err(ErrorCode::INVALID_REQUEST),
    };
    Ok(Proposal { isr, recovery, ..Proposal::new(partition, Election::AsConfigured) })
}
