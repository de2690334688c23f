//! Finds the nodes in a metadata log, without locking or writing, while Millstream or Kafka may append to it.
//! This precedes a start, so no other records are decoded.
#![allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]

use std::fs;
use std::path::{Path, PathBuf};

use cli::DECOMPRESSED_BYTES_MAX;
use cluster::metadata::control::Quorum;
use cluster::metadata::{Image, MetadataRecord};
use config::deployment::StoredNodes;
use protocol::records::batch::BatchView;
use protocol::records::compression::Decompressor;
use server::metadata::snapshot::SnapshotId;
use server::startup::stored_nodes;
use storage::format::{FileState, METADATA_LOG, SegmentFile, parse_segment_file_name};

use super::batch_file::{BatchFile, Next};

/// Reads the first metadata log in `dirs`. Returns `None` if it is unreadable; a start and `check-data-dir`
/// report why.
pub(crate) fn read(dirs: &[PathBuf], node_id: i32) -> Option<StoredNodes> {
    let Some(dir) = dirs.iter().map(|dir| dir.join(METADATA_LOG)).find(|dir| dir.is_dir()) else {
        return Some(StoredNodes::default());
    };
    let (mut snapshot, mut segments) = (None, Vec::new());
    for entry in fs::read_dir(dir).ok()? {
        let path = entry.ok()?.path();
        let name = path.file_name()?.to_string_lossy();
        snapshot = snapshot.max(SnapshotId::parse(&name).map(|id| (id, path.clone())));
        if let Some((base_offset, SegmentFile::Log, FileState::InUse)) = parse_segment_file_name(&name) {
            segments.push((base_offset, path.clone()));
        }
    }
    segments.sort();
    let mut scan =
        Scan { image: Image::new(""), quorum: Quorum::default(), decompressor: Decompressor::new() };
    let covered = snapshot.as_ref().map_or(0, |(id, _)| id.offset);
    if let Some((_, path)) = snapshot {
        scan.file(&path, 0).filter(|is_intact| *is_intact)?;
    }
    let first = segments.iter().rposition(|(base_offset, _)| *base_offset <= covered).unwrap_or(0);
    for (_, path) in &segments[first..] {
        scan.file(path, covered)?;
    }
    let voters = scan.quorum.voters_record().transpose().ok()?.unwrap_or_default().voters;
    Some(stored_nodes(&scan.image, voters.iter().map(|it| it.voter_id).collect(), node_id))
}

struct Scan {
    image: Image,
    quorum: Quorum,
    decompressor: Decompressor,
}

impl Scan {
    /// Applies the batches from an offset on. Returns false if an invalid one ends the file, as a torn append
    /// does.
    fn file(&mut self, path: &Path, from_offset: i64) -> Option<bool> {
        let mut file = BatchFile::open(path).ok()?;
        loop {
            match file.next().ok()? {
                Next::Batch(_, entry) if entry.batch().base_offset() < from_offset => {}
                Next::Batch(_, entry) if entry.batch().verify_crc().is_ok() => self.batch(&entry.batch())?,
                Next::Batch(..) | Next::Stopped(_) => return Some(false),
                Next::End => return Some(true),
            }
        }
    }

    fn batch(&mut self, batch: &BatchView<'_>) -> Option<()> {
        for record in batch.records(&mut self.decompressor, DECOMPRESSED_BYTES_MAX).ok()? {
            let record = record.ok()?;
            let value = record.value.unwrap_or_default();
            if batch.is_control() {
                self.quorum.apply(record.key.unwrap_or_default(), value);
            } else if MetadataRecord::concerns_node(value) {
                self.image.apply(&MetadataRecord::from_bytes(value).ok()?, batch.offset_of(&record)).ok()?;
            }
        }
        Some(())
    }
}
