//! Keeps a cluster from writing or deleting objects under a key prefix that another one has claimed.

use std::rc::Rc;

use protocol::ids::Uuid;
use reactor::Pool;
use reactor::offload::offload_to;
use tiering::backup::{Revision, Subject};
use tiering::layout::partition_prefix;
use tiering::metadata::{METADATA_TOPIC, RemoteMetadata};
use tiering::owner::{Owner, RESERVED_PREFIX};
use tiering::store::{Store, StoreError};

use super::clearance::Clearance;
use super::cluster_backup::ClusterBackup;
use super::error::TaskError;
use super::metadata::TierMetadata;
use crate::context::CoreContext;

const SAMPLED_PARTITIONS_MAX: usize = 8;

pub(crate) struct Ownership {
    context: Rc<CoreContext>,
    store: Rc<dyn Store>,
    metadata: Rc<TierMetadata>,
    clearance: Rc<Clearance>,
}

impl Ownership {
    pub(super) fn new(
        context: &Rc<CoreContext>,
        store: &Rc<dyn Store>,
        metadata: &Rc<TierMetadata>,
        clearance: &Rc<Clearance>,
    ) -> Self {
        Self {
            context: context.clone(),
            store: store.clone(),
            metadata: metadata.clone(),
            clearance: clearance.clone(),
        }
    }

    /// Succeeds if this broker may write and delete objects.
    pub(crate) async fn confirm(&self) -> Result<(), TaskError> {
        self.verify().await?;
        self.clearance.check().await
    }

    /// Succeeds if this cluster owns the prefix, which it claims if nobody has. The result is never cached,
    /// so it also shows that the store is up.
    pub(super) async fn verify(&self) -> Result<(), TaskError> {
        let metadata_topic_id = self.metadata.create_topic().await?;
        let own = Owner { cluster_id: self.context.image.borrow().cluster_id.clone(), metadata_topic_id };
        let owner = match Owner::fetch(&*self.store).await? {
            Some(owner) => owner,
            None => self.claim(&own).await?,
        };
        if !cluster::cluster_id::is_same(&owner.cluster_id, &own.cluster_id) {
            return Err(TaskError::OtherCluster(owner.cluster_id));
        }
        if owner.metadata_topic_id == own.metadata_topic_id {
            Ok(())
        } else {
            Err(TaskError::OtherMetadataTopic)
        }
    }

    /// A broker with a wrong bucket or prefix must not start a second tier that no other broker can read.
    async fn claim(&self, own: &Owner) -> Result<Owner, TaskError> {
        if self.has_foreign_backups(own).await? {
            return Err(TaskError::ForeignBackups);
        }
        let metadata = self.metadata.catch_up_all().await?;
        let copied =
            metadata.iter().flat_map(RemoteMetadata::iter).filter(|(_, log)| log.totals().segments > 0);
        let prefixes: Vec<_> =
            copied.take(SAMPLED_PARTITIONS_MAX).map(|(it, _)| partition_prefix(it)).collect();
        if prefixes.is_empty() || self.has_objects(&prefixes).await? {
            Ok(own.claim(&*self.store).await?)
        } else {
            Err(TaskError::WrongStore)
        }
    }

    /// They may be all that is left of a lost cluster, and ours would replace them. Or they would outrank
    /// ours, and a restore would lack what we copy.
    async fn has_foreign_backups(&self, own: &Owner) -> Result<bool, TaskError> {
        let Some(newest) = Subject::Cluster.newest(&*self.store).await? else { return Ok(false) };
        Ok(metadata_topic_in(&*self.store, newest.revision).await? != Some(own.metadata_topic_id))
    }

    /// Whether the store has an object under one of `prefixes`, or under [`RESERVED_PREFIX`].
    async fn has_objects(&self, prefixes: &[String]) -> Result<bool, TaskError> {
        for prefix in prefixes.iter().map(String::as_str).chain([RESERVED_PREFIX]) {
            let mut page = self.store.list(prefix, None).await?;
            while page.objects.is_empty() && page.next.is_some() {
                page = self.store.list(prefix, page.next).await?;
            }
            if !page.objects.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The id of the metadata topic in a backup of a cluster, which shows whose it is.
pub(super) async fn metadata_topic_in(
    store: &dyn Store,
    revision: Revision,
) -> Result<Option<Uuid>, StoreError> {
    let backup = Subject::Cluster.read(store, revision).await?;
    Ok(offload_to(Pool::Worker, move || {
        Some(ClusterBackup::decode(&backup).ok()?.image.topics.by_name(METADATA_TOPIC)?.id)
    })
    .await)
}
