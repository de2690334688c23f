//! AlterPartition: leaders here would have other replicas in sync. One request at a time for the whole broker, with all that is wanted
//! by then.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::replication::Proposal;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use protocol::messages::alter_partition_response::PartitionData as Answered;
use protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::{Member, PATIENCE, RETRY};
use crate::controller::active::ControllerChannel;
use crate::partition::Partition;
use crate::promise::{Promise, promise};
use crate::shard::{PartitionId, Shard, here};

/// The replicas in sync and the partition's epoch; None: it is not to be, or the metadata will say.
type Decided = Option<(Vec<i32>, i32)>;

#[derive(Default)]
pub(super) struct Proposals {
    waiting: RefCell<BTreeMap<PartitionId, (Proposal, Promise<Decided>)>>,
    is_asking: Cell<bool>,
}

/// Has the controller asked, and tells the partition what came of it.
pub(crate) fn propose(partition: Rc<Partition>, proposal: Proposal) {
    let shard = here();
    let id = PartitionId { topic: partition.dir().topic_id, index: partition.index };
    let leader_epoch = proposal.leader_epoch;
    tracing::debug!(partition = %partition.dir(), isr = ?proposal.isr, "other replicas in sync are proposed");
    let deciding = shard.on(0, move |shard| match shard.member() {
        Some(member) => member.alter_partition(id, proposal),
        None => Box::pin(std::future::ready(None)),
    });
    let concluding = async move { partition.conclude(leader_epoch, deciding.await) };
    host().spawn(Class::Append, Box::pin(concluding));
}

impl Member {
    fn alter_partition(
        self: &Rc<Self>,
        id: PartitionId,
        proposal: Proposal,
    ) -> LocalFuture<'static, Decided> {
        let (promise, promised) = promise();
        let before = self.proposals.waiting.borrow_mut().insert(id, (proposal, promise));
        if let Some((_, promise)) = before {
            promise.fulfil(None);
        }
        if !self.proposals.is_asking.replace(true) {
            host().spawn(Class::Append, Box::pin(self.clone().ask_for_all()));
        }
        Box::pin(promised)
    }

    async fn ask_for_all(self: Rc<Self>) {
        let mut channel = ControllerChannel::new(self.observer.active().clone(), self.node_id.to_string());
        loop {
            let asked = self.proposals.waiting.take();
            if asked.is_empty() {
                self.proposals.is_asking.set(false);
                return;
            }
            let request = self.request(&asked);
            let answer = loop {
                match channel.ask::<_, AlterPartitionResponse>(&request, PATIENCE).await {
                    Ok(answer) if answer.error_code == ErrorCode::NOT_CONTROLLER.0 => {}
                    Ok(answer) => break answer,
                    Err(error) => tracing::debug!(%error, "replicas in sync cannot be changed yet"),
                }
                host().sleep(RETRY).await;
            };
            let mut answered: BTreeMap<PartitionId, Answered> = BTreeMap::new();
            for topic in answer.topics {
                for partition in topic.partitions {
                    let id = PartitionId { topic: topic.topic_id, index: partition.partition_index };
                    answered.insert(id, partition);
                }
            }
            for (id, (_, promise)) in asked {
                promise.fulfil(answered.remove(&id).and_then(decided));
            }
        }
    }

    fn request(&self, asked: &BTreeMap<PartitionId, (Proposal, Promise<Decided>)>) -> AlterPartitionRequest {
        let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
        for (id, (proposal, _)) in asked {
            let member = |&(broker_id, broker_epoch): &(i32, i64)| BrokerState { broker_id, broker_epoch };
            topics.entry(id.topic).or_default().push(PartitionData {
                partition_index: id.index,
                leader_epoch: proposal.leader_epoch,
                new_isr_with_epochs: proposal.isr.iter().map(member).collect(),
                partition_epoch: proposal.partition_epoch,
                ..PartitionData::default()
            });
        }
        AlterPartitionRequest {
            broker_id: self.node_id,
            broker_epoch: self.broker_epoch.get(),
            topics: topics
                .into_iter()
                .map(|(topic_id, partitions)| TopicData { topic_id, partitions })
                .collect(),
        }
    }
}

/// Kafka: whatever is refused the metadata explains, before or after; what ended a reassignment was applied, too.
fn decided(answer: Answered) -> Decided {
    (answer.error_code == 0).then_some((answer.isr, answer.partition_epoch))
}

impl Shard {
    /// Followers that are behind for too long leave the replicas in sync.
    pub(in crate::shard) fn shrink_isrs(&self) {
        let led: Vec<Rc<Partition>> = self.partitions.borrow().values().cloned().collect();
        for partition in led {
            if let Some(proposal) = partition.shrink() {
                propose(partition, proposal);
            }
        }
    }
}
