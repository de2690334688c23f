//! Loads the cluster metadata offline, from the latest snapshot and the metadata log after it.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use cluster::metadata::{Image, MetadataRecord};
use serde::Serialize;
use server::metadata::Epochs;
use server::metadata::snapshot::{BOOTSTRAP_SNAPSHOT, SnapshotId};
use storage::format::{FileState, METADATA_LOG, QUORUM_STATE, SegmentFile, parse_segment_file_name};

use super::records;

#[derive(Serialize)]
pub(crate) struct Metadata {
    /// Features and their levels.
    features: BTreeMap<String, i16>,
    /// The end offset of the latest snapshot.
    snapshot: Option<i64>,
    /// The offset of the last record.
    offset: i64,
    topics: usize,
    partitions: usize,
    brokers: Vec<i32>,
    #[serde(skip)]
    pub(crate) image: Image,
    /// The last leader epoch in the metadata log.
    #[serde(skip)]
    pub(crate) epoch: i32,
}

impl Metadata {
    /// Whether the metadata log in the data directory `dir` has only what formatting writes.
    pub(super) fn is_empty(dir: &Path) -> bool {
        let bootstrap = dir.join(BOOTSTRAP_SNAPSHOT.path());
        let entries = fs::read_dir(dir.join(METADATA_LOG));
        bootstrap.exists() && entries.is_ok_and(|entries| entries.count() == 1)
    }

    /// Reads the metadata log in the data directory `dir`. The error describes what is wrong with the log.
    pub(crate) fn read(dir: &Path, is_clean: bool, cluster_id: &str) -> Result<Self, String> {
        let metadata_dir = dir.join(METADATA_LOG);
        let (mut snapshots, mut segments) = (Vec::new(), Vec::new());
        let failed = |error| format!("cannot read {}: {error}", metadata_dir.display());
        for entry in fs::read_dir(&metadata_dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let id = SnapshotId::parse(&name).filter(|id| *id != BOOTSTRAP_SNAPSHOT);
            snapshots.extend(id.map(|id| (id, path.clone())));
            if let Some((base_offset, SegmentFile::Log, FileState::InUse)) = parse_segment_file_name(&name) {
                segments.push((base_offset, path));
            }
        }
        segments.sort();
        let newest = snapshots.into_iter().max();
        let mut image = Image::new(cluster_id);
        let covered = newest.as_ref().map_or(0, |(id, _)| id.offset);
        if let Some((_, path)) = &newest {
            apply_file(&mut image, path, true, Some(covered - 1))?;
        }
        match segments.first() {
            Some((first_offset, _)) if *first_offset > covered => {
                return Err(format!(
                    "the metadata log in {} starts at offset {first_offset}, but no snapshot covers the records \
                     before it",
                    metadata_dir.display()
                ));
            }
            None if newest.is_none() => return Err(format!("{} holds no metadata", metadata_dir.display())),
            _ => (),
        }
        let mut epoch = newest.as_ref().map_or(0, |(id, _)| id.epoch);
        for (_, path) in &segments {
            epoch = epoch.max(apply_file(&mut image, path, is_clean, None)?);
        }
        Ok(Self {
            features: image.features.clone(),
            snapshot: newest.map(|_| covered),
            offset: image.offset,
            topics: image.topics.iter().count(),
            partitions: image.topics.iter().map(|topic| topic.partitions().len()).sum(),
            brokers: image.brokers.keys().copied().collect(),
            image,
            epoch,
        })
    }

    /// Returns the epochs that a broker would find if it started on `dir`, the directory this metadata was
    /// read from.
    pub(crate) fn epochs(&self, dir: &Path, node_id: i32) -> Option<Epochs> {
        let file = fs::read(dir.join(METADATA_LOG).join(QUORUM_STATE)).ok();
        Epochs::of_next_start(file.as_deref(), &self.image, node_id, self.epoch).ok()
    }

    pub(super) fn summary(&self) -> String {
        let snapshot = self.snapshot.map_or_else(String::new, |end| format!(", newest snapshot up to {end}"));
        let levels: Vec<_> = self.features.iter().map(|(name, level)| format!("{name} {level}")).collect();
        let Self { topics, partitions, offset, .. } = self;
        let levels = levels.join(", ");
        format!(
            "metadata: topics: {topics}, partitions: {partitions}; last offset {offset}{snapshot}; {levels}"
        )
    }
}

/// Applies a segment or a snapshot to `image` and returns its last leader epoch. All records of a snapshot
/// are applied at offset `at`.
fn apply_file(image: &mut Image, path: &Path, is_clean: bool, at: Option<i64>) -> Result<i32, String> {
    let applied_offset = image.offset;
    records::for_each(path, is_clean, |record| {
        let offset = at.unwrap_or(record.offset);
        // The snapshot already covers this record.
        if at.is_none() && offset <= applied_offset {
            return Ok(());
        }
        let change = MetadataRecord::from_bytes(record.value.unwrap_or_default());
        let change = change.map_err(|error| error.to_string())?;
        image.apply(&change, offset).map_err(|error| error.reason)
    })
}
