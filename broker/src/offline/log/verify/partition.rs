//! Verifies one partition's directory: its segments in order, and the files that cover the entire log.

use std::path::{Path, PathBuf};

use cli::failure::Failure;
use protocol::ids::Uuid;
use storage::checkpoint;
use storage::data_dir::parse_partition_dir_name;
use storage::format::{self, FileState, SegmentFile, parse_segment_file_name};
use storage::leader_epochs::LeaderEpochs;
use storage::producers::decode_snapshot;

use super::durability::Durability;
use super::segment::Scan;
use super::segment_files::SegmentFiles;
use super::{Findings, file_name, list_dir};
use crate::offline::log::read;

pub(super) struct Partition {
    dir: PathBuf,
    /// The live segment files, sorted by name and therefore by base offset.
    files: Vec<(i64, SegmentFile, PathBuf)>,
}

impl Partition {
    pub(super) fn open(dir: &Path) -> Result<Self, Failure> {
        let mut files = Vec::new();
        for path in list_dir(dir)? {
            // Skip files that compaction or retention has renamed, because they are no longer part of the
            // log.
            if let Some((base_offset, file, FileState::InUse)) = parse_segment_file_name(file_name(&path)) {
                files.push((base_offset, file, path));
            }
        }
        Ok(Self { dir: dir.to_owned(), files })
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &(i64, SegmentFile, PathBuf)> {
        self.files.iter()
    }

    pub(super) fn id(&self) -> Option<(String, i32)> {
        parse_partition_dir_name(file_name(&self.dir)).map(|dir| (dir.topic, dir.partition))
    }

    pub(super) fn verify(
        &self,
        durability: &Durability,
        is_deep: bool,
        findings: &mut Findings<'_>,
    ) -> Result<(), Failure> {
        findings.partitions += 1;
        self.check_topic_id(findings)?;
        let epochs = self.leader_epochs(findings)?;
        let logs: Vec<(i64, &Path)> = self
            .files()
            .filter(|(_, file, _)| *file == SegmentFile::Log)
            .map(|(base_offset, _, path)| (*base_offset, path.as_path()))
            .collect();
        let mut scan = Scan::new(*durability, epochs, is_deep);
        for (at, (base_offset, path)) in logs.iter().enumerate() {
            findings.segments += 1;
            let segment = SegmentFiles {
                base_offset: *base_offset,
                log: path,
                offset_index: self.file(*base_offset, SegmentFile::OffsetIndex),
                time_index: self.file(*base_offset, SegmentFile::TimeIndex),
                aborted_index: self.file(*base_offset, SegmentFile::AbortedIndex),
                next_base_offset: logs.get(at + 1).map(|(next, _)| *next),
            };
            segment.verify(&mut scan, findings)?;
        }
        if let (Some((_, last)), Some(end)) = (logs.last(), scan.end_offset())
            && end < durability.recovery_point
        {
            let what =
                format!("ends at offset {end}, but {} was on stable storage", durability.recovery_point - 1);
            findings.report_corruption(last, None, &what)?;
        }
        self.check_orphans(&logs, findings)?;
        self.check_snapshots(durability, findings)
    }

    fn file(&self, base_offset: i64, file: SegmentFile) -> Option<&Path> {
        let found = self.files().find(|(offset, kind, _)| (*offset, *kind) == (base_offset, file));
        found.map(|(_, _, path)| path.as_path())
    }

    pub(super) fn has_topic_id(&self, id: Uuid) -> bool {
        let text = read(&self.dir.join(format::PARTITION_METADATA));
        text.is_ok_and(|text| checkpoint::parse_partition_metadata(&text).is_ok_and(|found| found == id))
    }

    fn check_topic_id(&self, findings: &mut Findings<'_>) -> Result<(), Failure> {
        let path = self.dir.join(format::PARTITION_METADATA);
        if !path.exists() {
            return Ok(());
        }
        match checkpoint::parse_partition_metadata(&read(&path)?) {
            Ok(_) => Ok(()),
            Err(corruption) => {
                findings.report_corruption(&path, Some(corruption.position), &corruption.found)
            }
        }
    }

    /// Returns `None` if the leader epoch checkpoint is missing or invalid.
    fn leader_epochs(&self, findings: &mut Findings<'_>) -> Result<Option<LeaderEpochs>, Failure> {
        let path = self.dir.join(format::LEADER_EPOCHS);
        if !path.exists() {
            return Ok(None);
        }
        match checkpoint::parse_epochs(&read(&path)?) {
            Ok(entries) => {
                let epochs = LeaderEpochs::new(entries.iter().copied());
                if epochs.entries() == entries {
                    return Ok(Some(epochs));
                }
                findings.report_corruption(
                    &path,
                    None,
                    "the epochs and their start offsets are not increasing",
                )?;
                Ok(None)
            }
            Err(corruption) => {
                findings.report_corruption(&path, Some(corruption.position), &corruption.found)?;
                Ok(None)
            }
        }
    }

    fn check_orphans(&self, logs: &[(i64, &Path)], findings: &mut Findings<'_>) -> Result<(), Failure> {
        for (base_offset, file, path) in self.files() {
            let needs_log =
                matches!(file, SegmentFile::OffsetIndex | SegmentFile::TimeIndex | SegmentFile::AbortedIndex);
            if needs_log && !logs.iter().any(|(offset, _)| offset == base_offset) {
                findings.report_note(path, None, "an index without its segment")?;
            }
        }
        Ok(())
    }

    fn check_snapshots(&self, durability: &Durability, findings: &mut Findings<'_>) -> Result<(), Failure> {
        for (offset, _, path) in self.files().filter(|(_, file, _)| *file == SegmentFile::Snapshot) {
            if let Err(corruption) = decode_snapshot(&read(path)?) {
                findings.report(
                    durability.severity(*offset),
                    path,
                    Some(corruption.position),
                    &corruption.found,
                )?;
            }
        }
        Ok(())
    }
}
