//! Submits commands to the controller and publishes committed metadata to every core. Each core applies the
//! same records in the same order to its own image, and a command completes when all cores have.

use std::rc::Rc;

use cluster::controller::{Command, RECORDS_MAX, Reply};
use cluster::data_dirs::Assignment;
use cluster::metadata::MetadataRecord;
use protocol::ids::Uuid;
use protocol::messages::AssignReplicasToDirsRequest;
use protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use reactor::host;
use storage::Error;
use storage::disk::{Class, LocalFuture};

use super::Shard;
use super::configs::ConfigChanges;
use super::quotas::MutationQuota;
use crate::controller::{CommittedRecords, Controller, ControllerError, Node, QuorumStatus};
use crate::partition::Partition;
use crate::partition::decision::{Decision, topic_is_deleted};
use crate::promise::{Promised, promise};

impl Shard {
    /// Installs the local controller on core 0, reports the replicas' log directories to it, and registers
    /// and unfences this broker.
    pub(crate) async fn start_local_controller(
        self: &Rc<Self>,
        controller: Rc<Controller>,
        node: &Node,
        assignments: Vec<Assignment>,
        new_leader_epochs: bool,
    ) -> Result<(), ControllerError> {
        *self.controller.borrow_mut() = Some(controller.clone());
        // Order: assign before registering. The old registration lists the missing directories, and the new
        // one does not.
        self.assign_to_dirs(assignments).await?;
        let end_offset = controller.end_offset();
        controller.start_maintenance();
        let incarnation = Uuid::from_u64_pair(host().random(), host().random());
        let registration = node.registration(incarnation, end_offset);
        let registering = self.decide(Command::RegisterBroker(registration));
        let Reply::RegisterBroker(registered) = registering.await? else {
            unreachable!("unexpected reply to RegisterBroker")
        };
        let unfencing = Command::UnfenceBroker(node.unfence(registered?, new_leader_epochs));
        let Reply::UnfenceBroker(unfenced) = self.decide(unfencing).await? else {
            unreachable!("unexpected reply to UnfenceBroker")
        };
        unfenced?;
        self.is_registered.set(true);
        Ok(())
    }

    /// Records the replicas' log directories in the metadata. If the metadata version is too old for that,
    /// they stay in `directory_overrides`.
    pub(crate) async fn assign_to_dirs(
        self: &Rc<Self>,
        mut assignments: Vec<Assignment>,
    ) -> Result<(), ControllerError> {
        if assignments.is_empty() {
            return Ok(());
        }
        assignments.sort_unstable_by_key(|it| (it.directory, it.topic_id, it.partition));
        for assignments in assignments.chunks(RECORDS_MAX) {
            let request = AssignReplicasToDirsRequest {
                broker_id: self.config.node_id,
                broker_epoch: self.broker_epoch(),
                directories: group_by_directory(assignments),
            };
            let reply = self.decide(Command::AssignReplicasToDirs(request)).await?;
            let Reply::AssignReplicasToDirs(assigned) = reply else {
                unreachable!("unexpected reply to AssignReplicasToDirs")
            };
            if assigned.error_code != 0 {
                return Ok(());
            }
        }
        // A cluster member's image may not show the assignments yet; it clears each override when it does.
        if self.config.membership.is_some() {
            return Ok(());
        }
        self.on_every_core(|shard| {
            shard.directory_overrides.take();
            Box::pin(std::future::ready(()))
        })
        .await;
        Ok(())
    }

    /// Stops the local controller and closes the metadata log.
    pub(crate) async fn stop_local_controller(&self) {
        let controller = self.controller.borrow_mut().take();
        let Some(controller) = controller else { return };
        if let Err(error) = controller.close().await {
            tracing::error!(%error, "failed to close the metadata log; the next start recovers it");
        }
    }

    /// Has the controller decide a command. Callable on any core. Resolves when every core has applied the
    /// records and the directories of removed topics are moved away.
    pub(crate) fn decide(
        self: &Rc<Self>,
        command: Command,
    ) -> LocalFuture<'static, Result<Reply, ControllerError>> {
        self.decide_with_quota(command, None)
    }

    /// Like [`Shard::decide`], subject to a client's controller mutation quota.
    pub(crate) fn decide_with_quota(
        self: &Rc<Self>,
        command: Command,
        mutation_quota: Option<MutationQuota>,
    ) -> LocalFuture<'static, Result<Reply, ControllerError>> {
        self.on(0, move |shard| {
            let (shard, (promise, promised)) = (shard.clone(), promise());
            // Spawn a separate task: the caller may be dropped or stall, and the next command waits for this
            // one.
            host().spawn(
                Class::Append,
                Box::pin(
                    async move { promise.fulfil(shard.decide_and_publish(command, mutation_quota).await) },
                ),
            );
            Box::pin(promised)
        })
    }

    /// Returns the status of the metadata quorum. Callable on any core.
    pub(crate) fn quorum_status(
        self: &Rc<Self>,
    ) -> LocalFuture<'static, Result<QuorumStatus, ControllerError>> {
        self.on(0, |shard| {
            let controller = shard.controller.borrow();
            let quorum_status = controller.as_ref().map(|it| it.quorum()).ok_or(ControllerError::Closed);
            Box::pin(std::future::ready(quorum_status))
        })
    }

    /// Like [`Shard::decide`], for a partition whose log is unusable until this returns. If the topic is
    /// being deleted, this does not wait for the controller's lock, whose holder would be waiting for the
    /// log.
    pub(super) async fn decide_for_partition(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        command: Command,
    ) -> Decision {
        if self.image.borrow().topics.by_id(partition.dir().topic_id).is_none() {
            return Err(topic_is_deleted());
        }
        let expected = partition.expect_decision();
        let (deciding, partition) = (self.decide(command), partition.clone());
        let notifying = async move {
            let result = deciding.await;
            partition.complete_decision(result.map_err(|error| Error::Fenced(format!("metadata: {error}"))));
        };
        host().spawn(Class::Append, Box::pin(notifying));
        expected.await
    }

    async fn decide_and_publish(
        self: Rc<Self>,
        command: Command,
        mutation_quota: Option<MutationQuota>,
    ) -> Result<Reply, ControllerError> {
        if let Some(member) = self.member() {
            return member.decide(command).await;
        }
        let controller = self.controller.borrow().clone().ok_or(ControllerError::Closed)?;
        // Hold the lock until all cores have applied the records, so that a recreated topic never finds
        // directories that are being deleted.
        let _guard = controller.lock().await;
        let mut mutations = self.take_mutation_budget(mutation_quota.as_ref());
        let deciding = controller.decide(command, &mut mutations).await;
        self.store_mutation_budget(mutation_quota, mutations);
        let (reply, committed) = deciding?;
        if let Some(committed) = committed {
            self.publish(committed).await;
        }
        Ok(reply)
    }

    pub(super) async fn publish(self: &Rc<Self>, committed: CommittedRecords) {
        self.on_every_core(move |shard| {
            let removed = shard.apply_records(&committed);
            Box::pin(async move {
                for removed in removed {
                    removed.await;
                }
            })
        })
        .await;
    }

    /// Like `publish`, for records whose effects an earlier run has already carried out.
    pub(crate) async fn publish_replayed(self: &Rc<Self>, replayed: CommittedRecords) {
        self.on_every_core(move |shard| {
            shard.kraft_version.set(replayed.kraft_version);
            let mut changed = ConfigChanges::default();
            for (offset, record) in replayed.records.iter() {
                shard.apply_record(record, *offset);
                changed.track(record);
            }
            shard.apply_config_changes(&changed);
            Box::pin(std::future::ready(()))
        })
        .await;
    }

    /// Applies records to this core's image and partitions. Returns futures that resolve when the directories
    /// of removed partitions are moved away.
    fn apply_records(self: &Rc<Self>, committed: &CommittedRecords) -> Vec<Promised<()>> {
        self.kraft_version.set(committed.kraft_version);
        let (mut detached, mut changed) = (Vec::new(), ConfigChanges::default());
        for (offset, record) in committed.records.iter() {
            detached.extend(self.detach_reassigned(record));
            detached.extend(self.apply_record(record, *offset));
            self.update_replica_for_record(record);
            self.new_replicas.on_record(self, record);
            changed.track(record);
        }
        self.apply_config_changes(&changed);
        detached.into_iter().map(|partition| self.delete_partition(partition)).collect()
    }

    /// Applies one record to the image. Returns the partitions that it removes.
    fn apply_record(self: &Rc<Self>, record: &MetadataRecord, offset: i64) -> Vec<Rc<Partition>> {
        self.fetches.on_metadata_record(self, record);
        // Detach the partitions while the image still has them.
        let detached = match record {
            MetadataRecord::RemoveTopic(removed) => {
                let name = self.image.borrow().topics.by_id(removed.topic_id).map(|topic| topic.name.clone());
                if let Some(name) = name {
                    self.notify_groups_of_deleted_topic(&name, removed.topic_id);
                    self.notify_transactions_of_deleted_topic(&name);
                }
                self.detach_topic(removed.topic_id)
            }
            _ => Vec::new(),
        };
        if let Err(error) = self.image.borrow_mut().apply(record, offset) {
            if self.config.membership.is_some() {
                // Kafka: log the fault and continue with the rest of the metadata.
                tracing::error!(%error, "failed to apply a metadata record that this version does not understand; skipping it");
                return detached;
            }
            // The controller applied the same record to an identical image, so the two have diverged.
            panic!("failed to apply the metadata record at offset {}: {}", error.offset, error.reason);
        }
        detached
    }
}

/// Groups sorted assignments by directory and topic, as AssignReplicasToDirs requires.
pub(super) fn group_by_directory(assignments: &[Assignment]) -> Vec<DirectoryData> {
    let topic = |group: &[Assignment]| TopicData {
        topic_id: group[0].topic_id,
        partitions: group.iter().map(|it| PartitionData { partition_index: it.partition }).collect(),
    };
    let directory = |group: &[Assignment]| DirectoryData {
        id: group[0].directory,
        topics: group.chunk_by(|a, b| a.topic_id == b.topic_id).map(topic).collect(),
    };
    assignments.chunk_by(|a, b| a.directory == b.directory).map(directory).collect()
}
