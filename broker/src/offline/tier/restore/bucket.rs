//! Reads everything that a restore needs from the object store.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cli::failure::Failure;
use cli::output::format_time;
use cluster::metadata::Topic;
use config::groups::OFFSETS_TOPIC;
use config::schema_registry::SCHEMAS_TOPIC;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::Uuid;
use server::tier::cluster_backup::ClusterBackup;
use tiering::backup::Subject;
use tiering::inventory::Inventory;
use tiering::metadata::{METADATA_TOPIC, RemoteLog};
use tiering::owner::Owner;
use tiering::restore::{Branch, RestoredPartition};
use tiering::segment::RemotePartition;
use tiering::store::{ErrorKind, Store, StoreError};

use super::branches::{Choice, ChosenBackups};
use crate::offline::tier::{name_of, store_failure};

const CONCURRENT_PARTITIONS: usize = 8;

/// The keys and values of the internal partitions that have a backup, by topic id and index.
type Logs = BTreeMap<(Uuid, i32), Vec<(Bytes, Bytes)>>;

#[derive(Default)]
pub(super) struct Bucket {
    pub(super) inventory: Inventory,
    pub(super) owner: Option<Owner>,
    pub(super) backup: Option<ClusterBackup>,
    /// Those with objects, except of deleted topics. Sorted by topic id and index.
    pub(super) partitions: Vec<RestoredPartition>,
    pub(super) logs: Logs,
}

impl Bucket {
    pub(super) async fn read(
        store: &dyn Store,
        until_ms: Option<i64>,
        branch: Branch,
        choices: &[Choice],
    ) -> Result<Self, Failure> {
        let inventory = Inventory::list(store, until_ms).await.map_err(store_failure)?;
        let chosen = ChosenBackups::new(&inventory, choices)?;
        chosen.check(store, &[(Subject::Cluster, "the cluster's metadata".to_owned())]).await?;
        let backup = chosen.read(store, Subject::Cluster).await.map_err(read_failure)?;
        let backup = backup.as_ref().map(ClusterBackup::decode).transpose();
        let backup =
            backup.map_err(|why| Failure::failed(format!("cannot read the cluster's backup: {why}")))?;
        if let (None, Some(later_ms)) = (&backup, inventory.later_backup_ms) {
            return Err(Failure::failed(format!("the oldest backup is of {}", format_time(later_ms)))
                .hint("choose a later time for --as-of"));
        }
        if backup.is_none() && inventory.partitions.is_empty() {
            return Err(Failure::failed("the object store has neither segments nor a backup").hint(
                if until_ms.is_some() {
                    "check --as-of"
                } else {
                    "check the bucket or the directory, and rsm.config.key.prefix"
                },
            ));
        }
        let mut partitions: BTreeSet<_> = inventory.partitions.keys().cloned().collect();
        let all = backup.iter().flat_map(|it| it.image.topics.iter()).flat_map(partitions_of);
        let (internal, others): (Vec<_>, Vec<_>) =
            all.partition(|it| [OFFSETS_TOPIC, SCHEMAS_TOPIC].contains(&&*it.topic));
        let logs = read_logs(store, &chosen, &internal).await?;
        let has_state =
            |it: &RemotePartition| inventory.backups.contains_key(&Subject::Partition(it.topic_id, it.index));
        partitions.extend(others.into_iter().filter(has_state));
        partitions.retain(|it| !inventory.is_deleted(it.topic_id));
        let known = RemoteLog::default();
        let reads =
            stream::iter(partitions).map(|it| RestoredPartition::read(store, &inventory, it, &known, branch));
        let partitions = reads.buffered(CONCURRENT_PARTITIONS).try_collect().await.map_err(read_failure)?;
        let owner = match Owner::fetch(store).await {
            // The restore replaces it.
            Err(error) if error.kind == ErrorKind::Corrupt => None,
            fetched => fetched.map_err(store_failure)?,
        };
        Ok(Self { inventory, owner, backup, partitions, logs })
    }

    /// The id of a cluster that has taken the objects over since the backup.
    pub(super) fn successor(&self) -> Option<String> {
        let (owner, topic) =
            (self.owner.as_ref()?, self.backup.as_ref()?.image.topics.by_name(METADATA_TOPIC)?);
        (owner.metadata_topic_id != topic.id).then(|| owner.cluster_id.clone())
    }

    /// The highest leader epoch that the old cluster is known to have used.
    pub(super) fn highest_epoch(&self) -> i32 {
        let topics = self.backup.iter().flat_map(|it| it.image.topics.iter());
        let of_metadata = topics.flat_map(Topic::partitions).map(|it| it.leader_epoch);
        let of_backups = self.inventory.backups.values().map(|it| it.epoch);
        of_metadata
            .chain(of_backups)
            .chain(self.partitions.iter().map(|it| it.highest_epoch))
            .max()
            .unwrap_or(0)
    }
}

async fn read_logs(
    store: &dyn Store,
    chosen: &ChosenBackups<'_>,
    partitions: &[RemotePartition],
) -> Result<Logs, Failure> {
    let subject = |it: &RemotePartition| Subject::Log(it.topic_id, it.index);
    chosen.check(store, &Vec::from_iter(partitions.iter().map(|it| (subject(it), name_of(it))))).await?;
    let mut logs = Logs::new();
    for partition in partitions {
        let log = chosen.read(store, subject(partition)).await.map_err(read_failure)?;
        logs.extend(log.map(|log| ((partition.topic_id, partition.index), log.entries)));
    }
    Ok(logs)
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = RemotePartition> {
    topic.partitions().iter().map(|it| RemotePartition {
        topic_id: topic.id,
        index: it.index,
        topic: topic.name.clone(),
    })
}

/// Corrupt segments are part of the result, so only a backup fails as corrupt.
fn read_failure(error: StoreError) -> Failure {
    match error.kind {
        ErrorKind::Corrupt => {
            store_failure(error).hint("remove that object to restore from the one before it, which may have users, ACLs and records that \
 were removed since")
        }
        _ => store_failure(error),
    }
}
