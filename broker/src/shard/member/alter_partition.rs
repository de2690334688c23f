//! The AlterPartition client, through which leaders on this broker propose ISR changes. The broker has one
//! request in flight at a time, containing all proposals queued by then.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::replication::{Proposal, Verdict};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use protocol::messages::alter_partition_response::PartitionData as Answered;
use protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};
use reactor::host;
use storage::disk::{Class, LocalFuture};

use super::{Member, PATIENCE, RETRY};
use crate::controller::active::ControllerChannel;
use crate::log_limit::{FailureStreak, LogLimit};
use crate::partition::Partition;
use crate::peer::PeerError;
use crate::promise::{Promise, promise};
use crate::shard::{PartitionId, Shard, here};

#[derive(Default)]
pub(super) struct Proposals {
    waiting: RefCell<BTreeMap<PartitionId, (Proposal, Promise<Verdict>)>>,
    is_asking: Cell<bool>,
    /// Failures of entire requests.
    failures: FailureStreak,
    refusals: LogLimit,
}

impl Proposals {
    /// Counts and logs the failures of a request that had `partitions` partitions.
    fn report(&self, shard: &Shard, partitions: usize, answer: &Result<AlterPartitionResponse, PeerError>) {
        let (now_ns, count) = (host().now_ns(), &shard.metrics.replication.isr_update_failures);
        let error = match answer {
            Ok(answer) if answer.error_code == 0 => {
                if let Some(lasted) = self.failures.succeeded(now_ns) {
                    tracing::info!(seconds = lasted.as_secs(), "the controller accepts ISR changes again");
                }
                return self.report_refusals(shard, answer);
            }
            Ok(answer) => ErrorCode(answer.error_code).name().to_owned(),
            Err(error) => error.to_string(),
        };
        count.add(partitions as u64);
        if let Some(lasted) = self.failures.failed(now_ns) {
            tracing::warn!(
                partitions,
                error,
                seconds = lasted.as_secs(),
                "failed to send ISR changes to the controller; retrying"
            );
        }
    }

    fn report_refusals(&self, shard: &Shard, answer: &AlterPartitionResponse) {
        for topic in &answer.topics {
            for refused in topic.partitions.iter().filter(|it| it.error_code != 0) {
                shard.metrics.replication.isr_update_failures.add(1);
                let Some(suppressed) = self.refusals.admit(host().now_ns()) else { continue };
                let image = shard.image.borrow();
                let name = image.topics.by_id(topic.topic_id).map_or("(deleted)", |topic| &*topic.name);
                let partition = format!("{name}-{}", refused.partition_index);
                let error = ErrorCode(refused.error_code).name();
                tracing::warn!(%partition, error, suppressed, "the controller rejected an ISR change");
            }
        }
    }
}

/// Sends an ISR change to the controller and passes the outcome to the partition.
pub(crate) fn propose(partition: Rc<Partition>, proposal: Proposal) {
    let shard = here();
    let id = PartitionId { topic: partition.dir().topic_id, index: partition.index };
    let asked = proposal.clone();
    tracing::debug!(partition = %partition.dir(), isr = ?proposal.isr, "proposing an ISR change");
    let deciding = shard.on(0, move |shard| match shard.member() {
        Some(member) => member.alter_partition(id, asked),
        None => Box::pin(std::future::ready(Verdict::Refused)),
    });
    let concluding = async move { partition.conclude(&proposal, deciding.await) };
    host().spawn(Class::Append, Box::pin(concluding));
}

impl Member {
    fn alter_partition(
        self: &Rc<Self>,
        id: PartitionId,
        proposal: Proposal,
    ) -> LocalFuture<'static, Verdict> {
        let (promise, promised) = promise();
        let before = self.proposals.waiting.borrow_mut().insert(id, (proposal, promise));
        if let Some((_, promise)) = before {
            promise.fulfil(Verdict::Overtaken);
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
            let answer = channel.ask(&self.request(&asked), PATIENCE).await;
            self.proposals.report(&here(), asked.len(), &answer);
            let mut verdicts = answer.map(verdicts).unwrap_or_default();
            let are_all = verdicts.len() == asked.len();
            for (id, (proposal, promise)) in asked {
                let has_next = self.proposals.waiting.borrow().contains_key(&id);
                match verdicts.remove(&id) {
                    Some(verdict) => promise.fulfil(verdict),
                    None if has_next => promise.fulfil(Verdict::Overtaken),
                    None => _ = self.proposals.waiting.borrow_mut().insert(id, (proposal, promise)),
                }
            }
            if !are_all {
                host().sleep(RETRY).await;
            }
        }
    }

    fn request(&self, asked: &BTreeMap<PartitionId, (Proposal, Promise<Verdict>)>) -> AlterPartitionRequest {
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

/// Returns the verdict for each partition on which the response is conclusive.
fn verdicts(answer: AlterPartitionResponse) -> BTreeMap<PartitionId, Verdict> {
    let verdict = |topic, it: Answered| {
        let verdict = match ErrorCode(it.error_code) {
            ErrorCode::NONE => Verdict::Taken { isr: it.isr, partition_epoch: it.partition_epoch },
            error => Verdict::of_error(error)?,
        };
        Some((PartitionId { topic, index: it.partition_index }, verdict))
    };
    let topics = answer.topics.into_iter();
    topics.flat_map(|of| of.partitions.into_iter().filter_map(move |it| verdict(of.topic_id, it))).collect()
}

impl Shard {
    /// Proposes to remove followers from the ISR that have lagged for too long.
    pub(in crate::shard) fn shrink_isrs(&self) {
        let led: Vec<Rc<Partition>> = self.partitions.borrow().values().cloned().collect();
        for partition in led {
            // A follower that held back the high watermark because it was about to join the ISR may be gone
            // by now.
            partition.advance();
            if let Some(proposal) = partition.shrink() {
                propose(partition, proposal);
            }
        }
        self.watch_replicas();
    }
}
