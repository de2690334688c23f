//! The periodic backups from which `millstream tier restore` takes everything but records.
//!
//! Each has one writer, the leader of an internal partition, whose leader epoch orders it after those of
//! earlier writers. Nothing is written before the first topic is tiered.

use std::collections::BTreeMap;
use std::error::Error;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::tiering_settings::is_tiered;
use config::groups::OFFSETS_TOPIC;
use config::schema_registry::SCHEMAS_TOPIC;
use reactor::offload::offload_to;
use reactor::{Pool, host};
use storage::disk::Class;
use tiering::backup::{Revision, StoredRevision, Subject, is_overruled};
use tiering::metadata::METADATA_TOPIC;
use tiering::store::{Store, StoreError};

use super::cluster_backup::{self, Header};
use super::error::TaskError;
use super::ownership::Ownership;
use super::status::{Operation, TierStatus};
use super::waiting::await_current_image;
use crate::context::CoreContext;
use crate::placement::PartitionId;
use crate::topic_client::local_log::{Leader, LocalLog};

mod log_follower;

use log_follower::LogFollower;

/// Writes the backups of the internal partitions that this core leads.
pub(crate) struct BackupWriter {
    context: Rc<CoreContext>,
    store: Rc<dyn Store>,
    ownership: Rc<Ownership>,
    status: Rc<TierStatus>,
}

/// What the task remembers between rounds.
#[derive(Default)]
struct Progress {
    /// The metadata offset that the last backup of the cluster is valid for, and the hash of its records.
    cluster: Option<(i64, u64)>,
    logs: BTreeMap<PartitionId, LogFollower>,
}

impl BackupWriter {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        store: &Rc<dyn Store>,
        ownership: &Rc<Ownership>,
        status: &Rc<TierStatus>,
    ) -> Rc<Self> {
        let (context, store) = (context.clone(), store.clone());
        Rc::new(Self { context, store, ownership: ownership.clone(), status: status.clone() })
    }

    pub(super) fn start(self: &Rc<Self>) {
        let Some(config) = &self.context.config.tiering else { return };
        let Some(interval) = config.backup_interval else { return };
        host().spawn(
            Class::Background,
            Box::pin(self.clone().run(config.task_interval.min(interval), interval)),
        );
    }

    /// Committed offsets change all the time, and wait for `interval`. A revoked permission or a new schema
    /// must not, so the rest is checked as often as segments are copied.
    async fn run(self: Rc<Self>, period: Duration, interval: Duration) {
        let (mut progress, mut due_ns) = (Progress::default(), 0);
        while !self.context.is_closing() {
            host().sleep(period).await;
            if self.context.is_closing() || !self.ensure_metadata_topic().await {
                continue;
            }
            let is_due = host().now_ns() >= due_ns;
            match self.round(&mut progress, is_due).await {
                Ok(()) if is_due => {
                    due_ns =
                        host().now_ns().saturating_add(interval.as_nanos().try_into().unwrap_or(u64::MAX));
                    // A core with nothing to back up must not end the failure of the cluster's check.
                    if progress.cluster.is_some() || !progress.logs.is_empty() {
                        self.status.broker_succeeded(Operation::Backup);
                    }
                }
                Err(error) if !self.context.is_closing() => {
                    due_ns = 0;
                    self.status.broker_failed(Operation::Backup, &error);
                }
                _ => {}
            }
        }
    }

    /// Returns whether the topic exists. The first copy would create it too, but that may be days away.
    async fn ensure_metadata_topic(&self) -> bool {
        let exists = || self.context.partition_id(METADATA_TOPIC, 0).is_ok();
        let is_needed = || self.context.image.borrow().configs.iter().any(|(.., it)| is_tiered(Some(it)));
        if !exists()
            && self.context.core == 0
            && is_needed()
            && let Err(error) = self.ownership.confirm().await
            && !self.context.is_closing()
        {
            self.status.broker_failed(Operation::Backup, &error);
        }
        exists()
    }

    /// A log that cannot be read does not hold up the others. A failure of the store ends the round.
    async fn round(&self, progress: &mut Progress, is_due: bool) -> Result<(), Box<dyn Error>> {
        // An unchanged backup is written again when due, so that its age shows how much a restore loses.
        let last = progress.cluster.take().filter(|_| !is_due);
        if let Some(leader) = self.led(METADATA_TOPIC).into_iter().find(|it| it.partition.index == 0) {
            progress.cluster = self.back_up_cluster(leader, last).await?;
        }
        let led_of = |topic| self.led(topic).into_iter().map(move |leader| (topic, leader));
        let led: Vec<_> = [SCHEMAS_TOPIC, OFFSETS_TOPIC].into_iter().flat_map(led_of).collect();
        progress.logs.retain(|_, log| led.iter().any(|(_, leader)| log.follows(*leader)));
        let (local_log, mut result) = (LocalLog::new(self.context.clone()), Ok(()));
        for (topic, leader) in led {
            let id = leader.partition;
            let log = progress.logs.entry(id).or_insert_with(|| LogFollower::new(topic, leader));
            if self.context.is_closing() || topic == OFFSETS_TOPIC && !is_due && log.stored.is_some() {
                continue;
            }
            match log.catch_up(&local_log).await {
                Ok(revision) => {
                    let subject = Subject::Log(id.topic, id.index);
                    // An operator may have removed a corrupt object, and an idle log has no next revision.
                    let is_stored = log.stored == Some(revision)
                        && (!is_due
                            || subject
                                .newest(&*self.store)
                                .await?
                                .is_some_and(|it| it.revision.offset == revision.offset));
                    if is_stored {
                        continue;
                    }
                    match self.outrank(subject, subject.newest(&*self.store).await?, leader, revision).await {
                        Ok(ranked) => {
                            self.write(subject, ranked, log.encode(ranked).await).await?;
                            log.stored = Some(revision);
                        }
                        Err(error @ TaskError::Behind(_)) => result = Err(error.into()),
                        Err(error) => return Err(error.into()),
                    }
                }
                Err(error) => {
                    progress.logs.remove(&id);
                    result = Err(format!("cannot back up {topic}-{}: {error}", id.index).into());
                }
            }
        }
        result
    }

    async fn back_up_cluster(
        &self,
        leader: Leader,
        last: Option<(i64, u64)>,
    ) -> Result<Option<(i64, u64)>, TaskError> {
        if last.is_some_and(|(offset, _)| offset == self.context.image.borrow().offset) {
            return Ok(last);
        }
        let image = self.context.image.borrow().clone();
        let (offset, header) = (image.offset, Header::new(&image, &self.context.config, host().wall_ms()));
        let (hash, records) = offload_to(Pool::Worker, move || {
            let records = cluster_backup::records(&image);
            (BuildHasherDefault::<DefaultHasher>::default().hash_one(&records), records)
        })
        .await;
        if last.is_none_or(|(_, last_hash)| last_hash != hash) {
            let stored = Subject::Cluster.newest(&*self.store).await?;
            if let Some(stored) = stored.filter(|it| it.revision.offset > offset) {
                // The previous leader's image may merely have been more recent. The next round has caught up.
                await_current_image(&self.context).await?;
                if !self.context.is_single_node()
                    && stored.revision.offset <= self.context.image.borrow().offset
                {
                    return Ok(None);
                }
            }
            let revision = self
                .outrank(Subject::Cluster, stored, leader, Revision { epoch: leader.epoch, offset })
                .await?;
            let bytes =
                offload_to(Pool::Worker, move || cluster_backup::encode(revision, &header, records)).await;
            self.write(Subject::Cluster, revision, bytes).await?;
        }
        Ok(Some((offset, hash)))
    }

    /// Returns the revision under which a restore prefers `own` to `stored`. Fails if that knows more.
    async fn outrank(
        &self,
        subject: Subject,
        stored: Option<StoredRevision>,
        leader: Leader,
        own: Revision,
    ) -> Result<Revision, TaskError> {
        self.ownership.confirm().await?;
        let Some(StoredRevision { revision, modified_ms }) = stored else { return Ok(own) };
        if own.above(revision) != own {
            await_current_image(&self.context).await?;
            let state = self.context.partition_state(leader.partition);
            state.filter(|it| it.leader_epoch == leader.epoch).ok_or(TaskError::Interrupted)?;
        }
        if revision.offset > own.offset && !is_overruled(&*self.store, modified_ms, 0).await? {
            return Err(TaskError::Behind(format!("the later backup {}", subject.key(revision))));
        }
        Ok(own.above(revision))
    }

    async fn write(&self, subject: Subject, revision: Revision, bytes: Bytes) -> Result<(), StoreError> {
        let kept_for = self.context.config.tiering.as_ref().map(|it| it.grace_period);
        subject.write(&*self.store, revision, bytes, kept_for).await?;
        self.context.metrics.tier.backups.add(1);
        Ok(())
    }

    /// The partitions of a topic that this broker leads on this core.
    fn led(&self, topic: &str) -> Vec<Leader> {
        let (context, image) = (&self.context, self.context.image.borrow());
        let Some(topic) = image.topics.by_name(topic) else { return Vec::new() };
        let leaders = topic.partitions().iter().map(|it| Leader {
            partition: PartitionId { topic: topic.id, index: it.index },
            broker: it.leader,
            epoch: it.leader_epoch,
        });
        leaders
            .filter(|it| it.broker == context.config.node_id && context.owner(it.partition) == context.core)
            .collect()
    }
}
