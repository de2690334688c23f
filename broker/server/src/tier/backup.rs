//! The periodic backups from which `millstream tier restore` takes everything but records.
//!
//! Each has one writer, the leader of an internal partition, whose leader epoch orders it after those of
//! earlier writers. It supersedes only a backup that it descends from: see [`Lineage`]. Nothing is written
//! before the first topic is tiered.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use config::groups::OFFSETS_TOPIC;
use config::schema_registry::SCHEMAS_TOPIC;
use reactor::offload::offload_to;
use reactor::{Pool, host};
use settings::tiering_settings::is_tiered;
use storage::disk::Class;
use tiering::backup::{Descent, Lineage, Revision, Subject};
use tiering::metadata::METADATA_TOPIC;
use tiering::store::{Store, StoreError};

use super::cluster_backup::{Contents, Header};
use super::error::TaskError;
use super::ownership::Ownership;
use super::status::{Operation, TierStatus};
use super::waiting::await_current_image;
use crate::context::CoreContext;
use crate::placement::PartitionId;
use crate::topic_client::local_log::{Leader, LocalLog};

pub(super) mod descent;
mod log_follower;

use descent::MetadataPoint;
use log_follower::LogFollower;

/// Writes the backups of the internal partitions that this core leads.
pub(crate) struct BackupWriter {
    context: Rc<CoreContext>,
    store: Rc<dyn Store>,
    ownership: Rc<Ownership>,
    status: Rc<TierStatus>,
    /// The end of the metadata that this run found on its disk.
    replayed: RefCell<MetadataPoint>,
}

/// What the task remembers between rounds.
#[derive(Default)]
struct Progress {
    /// The metadata offset that the last backup of the cluster is valid for, and the hash of its records.
    cluster: Option<(i64, u64)>,
    /// The last revision of the cluster that was written to the store.
    stored: Option<Revision>,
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
        Rc::new(Self {
            context,
            store,
            ownership: ownership.clone(),
            status: status.clone(),
            replayed: RefCell::default(),
        })
    }

    pub(super) fn on_replayed_metadata(&self) {
        self.replayed.replace(MetadataPoint::of(&self.context.image.borrow(), self.context.config.node_id));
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
            progress.cluster = self.back_up_cluster(leader, last, &mut progress.stored).await?;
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
                Ok(()) => self.back_up_log(leader, log, is_due).await?,
                Err(error) => {
                    progress.logs.remove(&id);
                    result = Err(format!("cannot back up {topic}-{}: {error}", id.index).into());
                }
            }
        }
        result
    }

    async fn back_up_log(
        &self,
        leader: Leader,
        log: &mut LogFollower,
        is_due: bool,
    ) -> Result<(), TaskError> {
        let is_unchanged = log.stored.is_some_and(|it| it.offset == log.revision().offset);
        if is_unchanged && !is_due {
            return Ok(());
        }
        let subject = Subject::Log(leader.partition.topic, leader.partition.index);
        let mut lineage = Lineage::list(&*self.store, subject).await?;
        // Even an idle log's backup may have been displaced, or removed as corrupt.
        if !is_unchanged || lineage.newest() != log.stored {
            let foreign = lineage.newest().filter(|it| Some(*it) != log.stored);
            if let Some(foreign) = foreign.filter(|it| it.offset > log.revision().offset)
                && foreign.offset <= LocalLog::new(self.context.clone()).high_watermark(leader).await?
            {
                // The partition has moved during the listing, and its new core has read further.
                return Ok(());
            }
            let descent = foreign.map_or(Descent::Proven, |it| log.descent_from(it));
            let revision = self.outrank(&mut lineage, descent, leader, log.revision()).await?;
            self.write(&lineage, revision, log.encode(revision).await, &mut log.stored).await?;
        }
        self.settle(&lineage).await
    }

    async fn back_up_cluster(
        &self,
        leader: Leader,
        last: Option<(i64, u64)>,
        stored: &mut Option<Revision>,
    ) -> Result<Option<(i64, u64)>, TaskError> {
        if last.is_some_and(|(offset, _)| offset == self.context.image.borrow().offset) {
            return Ok(last);
        }
        let image = self.context.image.borrow().clone();
        let (offset, header) = (image.offset, Header::new(&image, &self.context.config, host().wall_ms()));
        let (hash, contents) = offload_to(Pool::Worker, move || {
            let contents = Contents::of(&image);
            (BuildHasherDefault::<DefaultHasher>::default().hash_one(&contents), contents)
        })
        .await;
        if last.is_some_and(|(_, last_hash)| last_hash == hash) {
            return Ok(Some((offset, hash)));
        }
        let mut lineage = Lineage::list(&*self.store, Subject::Cluster).await?;
        let mut descent = Descent::Proven;
        if let Some(foreign) = lineage.newest().filter(|it| Some(*it) != *stored) {
            if foreign.offset > offset {
                // Another leader's or core's image may merely have been more recent. The next round has caught up.
                await_current_image(&self.context).await?;
                if foreign.offset <= self.context.image.borrow().offset {
                    return Ok(None);
                }
            }
            descent =
                self.descent(&MetadataPoint { offset, brokers: header.brokers.clone() }, foreign).await?;
        }
        let revision =
            self.outrank(&mut lineage, descent, leader, Revision { epoch: leader.epoch, offset }).await?;
        let key = self.context.config.tiering.as_ref().and_then(|it| it.backup_key.clone());
        let bytes = offload_to(Pool::Worker, move || contents.encode(revision, header, key.as_ref())).await;
        self.write(&lineage, revision, bytes, stored).await?;
        self.settle(&lineage).await?;
        Ok(Some((offset, hash)))
    }

    /// Compares the metadata with one of its backups.
    async fn descent(&self, own: &MetadataPoint, revision: Revision) -> Result<Descent, StoreError> {
        let stored = MetadataPoint::read(&*self.store, revision).await?;
        Ok(match own.descent_from(&stored) {
            // What a single node has not written in this run, it must have had at startup.
            Descent::Plausible if self.context.is_single_node() => {
                self.replayed.borrow().descent_from(&stored)
            }
            descent => descent,
        })
    }

    /// Returns the revision under which `own` is the newest. First marks the backup that it displaces, unless
    /// it descends from that.
    async fn outrank(
        &self,
        lineage: &mut Lineage,
        descent: Descent,
        leader: Leader,
        own: Revision,
    ) -> Result<Revision, TaskError> {
        self.ownership.confirm().await?;
        let is_fork = lineage.is_forked_by(descent);
        if is_fork || lineage.rank(own) != own {
            // To a deposed leader, its successor's backup looks like another branch.
            await_current_image(&self.context).await?;
            let state = self.context.partition_state(leader.partition);
            state.filter(|it| it.leader_epoch == leader.epoch).ok_or(TaskError::Interrupted)?;
        }
        if is_fork && let Some(key) = lineage.fork(&*self.store, host().wall_ms()).await? {
            tracing::warn!(
                key,
                "the object store has a backup of another branch, as after a lost disk or a test of a backup; it is \
                 kept, and `millstream tier restore` needs --backup until `millstream tier resume` gives it up"
            );
        }
        Ok(lineage.rank(own))
    }

    /// Updates `stored`, this writer's last revision.
    async fn write(
        &self,
        lineage: &Lineage,
        revision: Revision,
        bytes: Bytes,
        stored: &mut Option<Revision>,
    ) -> Result<(), StoreError> {
        lineage.subject().write(&*self.store, revision, bytes, Some(self.grace_period())).await?;
        self.context.metrics.tier.backups.add(1);
        match stored.replace(revision) {
            Some(superseded) => lineage.release(&*self.store, superseded).await,
            None => Ok(()),
        }
    }

    async fn settle(&self, lineage: &Lineage) -> Result<(), TaskError> {
        if lineage.has_markers() {
            self.ownership.confirm().await?;
            lineage.settle(&*self.store, host().wall_ms(), self.grace_period()).await?;
        }
        Ok(())
    }

    fn grace_period(&self) -> Duration {
        self.context
            .config
            .tiering
            .as_ref()
            .expect("only a broker with tiered storage has a tier")
            .grace_period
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
