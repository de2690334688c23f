//! The FetchSnapshot client, used when this node is so far behind that the controllers no longer have the log
//! at its offset.

use std::rc::Rc;

use cluster::metadata::Image;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::fetch_snapshot_request::{
    PartitionSnapshot, SnapshotId as RequestedSnapshotId, TopicSnapshot,
};
use protocol::messages::{FetchSnapshotRequest, FetchSnapshotResponse};
use storage::Error;
use storage::disk::{Class, File, Mode, Sync};
use storage::format::METADATA_LOG;

use super::{FETCH_MAX_BYTES, FETCH_TIMEOUT, FetchError, Observer};
use crate::metadata::METADATA_NAME;
use crate::metadata::reader::MetadataReader;
use crate::metadata::snapshot::SnapshotId;
use client::peer::Peer;

impl Observer {
    /// Downloads a snapshot and replaces the local log with it.
    pub(super) async fn install_snapshot(&self, peer: &mut Peer, id: SnapshotId) -> Result<(), FetchError> {
        tracing::info!(
            end_offset = id.offset,
            epoch = id.epoch,
            "fetching a metadata snapshot from the controller"
        );
        let (path, unfinished) = (id.path(), id.unfinished_path());
        let failed = |error| Error::io(&path, error);
        self.disk.create_dir(METADATA_LOG).await.map_err(failed)?;
        // Remove the leftovers of an earlier attempt.
        let _ = self.disk.remove(&unfinished).await;
        let file = self.disk.open(&unfinished, Mode::BufferedCreate).await.map_err(failed)?;
        self.fetch_file(peer, id, &file).await?;
        file.sync().await.map_err(failed)?;
        self.disk.rename(&unfinished, &path).await.map_err(failed)?;
        self.disk.sync_dir(METADATA_LOG).await.map_err(failed)?;
        let mut image = Image::new(&*self.cluster_id);
        let mut reader = MetadataReader::new(|record, offset| Ok(image.apply(&record, offset)?));
        reader.read_snapshot(&*self.disk, id).await?;
        self.feed.raise_kraft_version(reader.quorum.level());
        drop(reader);
        // Order: the snapshot is durable before the log that it replaces is dropped.
        let restarted = self.log.restart_at(id.offset).await;
        // The last step of `restart_at` can fail after the log has moved. The next fetch then starts after
        // the snapshot.
        if (self.log.start_offset(), self.log.end_offset()) != (id.offset, id.offset) {
            restarted?;
        }
        self.maintenance.record_snapshot(id);
        self.feed.skip_to(image, id.offset);
        Ok(())
    }

    async fn fetch_file(
        &self,
        peer: &mut Peer,
        id: SnapshotId,
        file: &Rc<dyn File>,
    ) -> Result<(), FetchError> {
        let mut position = 0;
        loop {
            let response: FetchSnapshotResponse =
                peer.send(&self.chunk_request(id, position), FETCH_TIMEOUT).await?;
            let topic = response.topics.into_iter().next();
            let chunk = topic.and_then(|topic| topic.partitions.into_iter().next());
            let code = ErrorCode(chunk.as_ref().map_or(response.error_code, |chunk| chunk.error_code));
            let Some(chunk) = chunk.filter(|_| !code.is_err()) else {
                // If this snapshot was deleted, the next fetch response names another one.
                return Err(FetchError::Snapshot(format!("the controller responded with {}", code.name())));
            };
            if chunk.position != position || chunk.unaligned_records.is_empty() {
                return Err(FetchError::Snapshot(format!(
                    "the controller returned no data at byte {position}"
                )));
            }
            let bytes = chunk.unaligned_records.len() as i64;
            let written =
                file.write_at(position as u64, chunk.unaligned_records, Sync::Later, Class::Background).await;
            written.map_err(|error| Error::io(&id.path(), error))?;
            position += bytes;
            self.feed.record_progress();
            if position >= chunk.size {
                return Ok(());
            }
        }
    }

    fn chunk_request(&self, id: SnapshotId, position: i64) -> FetchSnapshotRequest {
        let partition = PartitionSnapshot {
            partition: 0,
            current_leader_epoch: self.feed.active().epoch(),
            snapshot_id: RequestedSnapshotId { end_offset: id.offset, epoch: id.epoch },
            position,
            replica_directory_id: Uuid::ZERO,
        };
        FetchSnapshotRequest {
            cluster_id: Some(self.cluster_id.clone()),
            replica_id: self.node_id,
            max_bytes: FETCH_MAX_BYTES,
            topics: vec![TopicSnapshot { name: METADATA_NAME.to_owned(), partitions: vec![partition] }],
        }
    }
}
