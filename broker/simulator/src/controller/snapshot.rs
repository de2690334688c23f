//! The controller's snapshot: the log before it is deleted, so a broker that is further behind has to fetch
//! it.

use bytes::Bytes;
use cluster::metadata::control::{ControlRecord, Quorum, snapshot_footer, snapshot_header};
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_snapshot_response::{PartitionSnapshot, SnapshotId, TopicSnapshot};
use protocol::messages::{FetchSnapshotRequest, FetchSnapshotResponse};
use protocol::records::batch::{BatchHeader, stamp};
use protocol::records::builder::BatchBuilder;
use reactor::host;

use super::Controller;

pub(super) struct Snapshot {
    pub(super) end_offset: i64,
    pub(super) epoch: i32,
    bytes: Bytes,
}

impl Controller {
    /// Replaces the whole log with a snapshot.
    pub(crate) fn take_snapshot(&mut self) {
        let Some(last) = self.batches.last() else { return };
        let (epoch, now_ms) = (last.epoch, host().wall_ms());
        let mut records = BatchBuilder::new(BatchHeader::default());
        for record in self.image().records() {
            records.append(now_ms, None, Some(&record.to_bytes()), &[]).expect("a small batch");
        }
        let head = control_batch(&snapshot_header(now_ms, &Quorum::default()));
        let (mut bytes, mut base_offset) = (Vec::new(), 0);
        for builder in [head, records, control_batch(&[snapshot_footer()])] {
            let count = builder.count();
            let mut batch = builder.build().expect("a small batch");
            stamp(&mut batch, base_offset, epoch, None);
            bytes.extend(batch);
            base_offset += i64::from(count);
        }
        self.snapshot = Some(Snapshot { end_offset: self.end_offset, epoch, bytes: bytes.into() });
        self.batches.clear();
    }

    /// Returns a chunk of the snapshot, of random size.
    pub(super) fn fetch_snapshot(&self, request: &FetchSnapshotRequest) -> FetchSnapshotResponse {
        let topic = &request.topics[0];
        let requested = &topic.partitions[0];
        let snapshot = self.snapshot.as_ref().filter(|it| it.end_offset == requested.snapshot_id.end_offset);
        let partition = match snapshot {
            None => PartitionSnapshot { error_code: ErrorCode::SNAPSHOT_NOT_FOUND.0, ..Default::default() },
            Some(Snapshot { end_offset, epoch, bytes }) => {
                let from = requested.position as usize;
                let to = bytes.len().min(from + 1 + host().random() as usize % PIECE_BYTES_MAX);
                PartitionSnapshot {
                    snapshot_id: SnapshotId { end_offset: *end_offset, epoch: *epoch },
                    size: bytes.len() as i64,
                    position: requested.position,
                    unaligned_records: bytes.slice(from..to),
                    ..PartitionSnapshot::default()
                }
            }
        };
        let topics = vec![TopicSnapshot { name: topic.name.clone(), partitions: vec![partition] }];
        FetchSnapshotResponse { topics, ..FetchSnapshotResponse::default() }
    }
}

fn control_batch(records: &[ControlRecord]) -> BatchBuilder {
    let mut batch = BatchBuilder::new(BatchHeader { control: true, ..BatchHeader::default() });
    for record in records {
        batch.append(host().wall_ms(), Some(&record.key), Some(&record.value), &[]).expect("a small batch");
    }
    batch
}

const PIECE_BYTES_MAX: usize = 8000;
