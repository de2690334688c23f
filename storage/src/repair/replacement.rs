//! The verified files that are to replace damaged ones.

use bytes::Bytes;

use crate::Error;
use crate::checkpoint::{print_epochs, print_partition_metadata};
use crate::disk::{Class, Disk, Mode, Sync};
use crate::format::{
    LEADER_EPOCHS, PARTITION_METADATA, REPAIR_PREFIX, STRAY, SegmentFile, TEMP_SUFFIX, segment_file_name,
};
use crate::segment::MaxTimestamp;
use crate::segment::aborted_index::AbortedDigest;
use crate::verify::{Damage, LogLayout, OpenTransactions, SegmentLayout, Survey, list_files};

pub struct Replacement {
    /// What no source could supply.
    pub damage: Vec<Damage>,
    /// The base offsets of the stray files that it sets aside.
    pub strays: Vec<i64>,
    /// It restores parts of transactions that later indexes and the producer state may lack.
    pub(super) reveals_transactions: bool,
    directory: String,
    /// Present and final paths, with the segment last.
    renames: Vec<(String, String)>,
    /// A damaged producer snapshot, which recovery can do without.
    removal: Option<String>,
    /// The segment's file, if it has to be cut to the segment's size.
    truncation: Option<String>,
    pub(crate) segment: SegmentLayout,
    /// Known if the segment is whole.
    pub(crate) latest: Option<MaxTimestamp>,
}

impl Replacement {
    /// Verifies the patched copy, if there is one of `patched` bytes, and rebuilds the other files.
    pub(super) async fn write(
        disk: &dyn Disk,
        layout: &LogLayout,
        before: &Survey,
        patched: Option<u32>,
    ) -> Result<Box<Self>, Error> {
        let segment = SegmentLayout { bytes: patched.unwrap_or(before.segment.bytes), ..before.segment };
        let name = |file| segment_file_name(segment.base_offset, file);
        let original = layout.path(segment.base_offset, SegmentFile::Log);
        let path =
            if patched.is_some() { temp_path(layout, &name(SegmentFile::Log)) } else { original.clone() };
        // A transaction index needs earlier segments if the snapshot is missing, but the batches do not.
        let open = OpenTransactions::before(disk, layout, segment).await;
        let seed = open.clone().unwrap_or_default();
        let after = Survey::of_file(disk, path.clone(), layout, segment, seed, &()).await?;
        let mut replacement = Self {
            damage: after.damage.clone(),
            strays: Vec::new(),
            reveals_transactions: after.has_transactions
                && (before.damage.last().is_some_and(Damage::is_hole) || !exists(disk, &original).await)
                && lacks_next_snapshot(disk, layout, segment).await?,
            directory: layout.directory.clone(),
            renames: Vec::new(),
            removal: before
                .has_fault(&name(SegmentFile::Snapshot))
                .then(|| layout.path(segment.base_offset, SegmentFile::Snapshot)),
            truncation: (before.has_fault(&name(SegmentFile::Log)) && after.damage.is_empty())
                .then(|| original.clone()),
            segment,
            latest: after.damage.is_empty().then_some(after.latest),
        };
        if before.has_fault(LEADER_EPOCHS) {
            replacement.add(disk, layout, LEADER_EPOCHS, print_epochs(layout.epochs.entries())).await?;
        }
        if before.has_fault(PARTITION_METADATA) {
            replacement
                .add(disk, layout, PARTITION_METADATA, print_partition_metadata(layout.topic_id))
                .await?;
        }
        if after.damage.is_empty() {
            replacement.add_indexes(disk, layout, before, after, open.map(drop)).await?;
        }
        replacement.renames.extend(patched.map(|_| (path, original)));
        Ok(Box::new(replacement))
    }

    /// Keeps each stray under a name that no broker reads, and that no earlier stray has.
    pub(super) async fn of_strays(
        disk: &dyn Disk,
        layout: &LogLayout,
        survey: &Survey,
    ) -> Result<Box<Self>, Error> {
        let files = list_files(disk, &layout.directory).await?;
        let rename = |base_offset: &i64| {
            let name = segment_file_name(*base_offset, SegmentFile::Log);
            let mut names = (1..).map(|number| format!("{name}.{number}{STRAY}"));
            let free =
                names.find(|name| files.iter().all(|it| it.name != *name)).expect("the names never end");
            (layout.path(*base_offset, SegmentFile::Log), format!("{}/{free}", layout.directory))
        };
        Ok(Box::new(Self {
            damage: Vec::new(),
            strays: survey.strays.clone(),
            reveals_transactions: false,
            directory: layout.directory.clone(),
            renames: survey.strays.iter().map(rename).collect(),
            removal: None,
            truncation: None,
            segment: survey.segment,
            latest: None,
        }))
    }

    /// Rebuilds the faulty indexes of a whole segment, or all if it has grown. `open` tells whether the
    /// transactions at its start were known.
    async fn add_indexes(
        &mut self,
        disk: &dyn Disk,
        layout: &LogLayout,
        before: &Survey,
        mut after: Survey,
        open: Result<(), Error>,
    ) -> Result<(), Error> {
        let name = |file| segment_file_name(before.segment.base_offset, file);
        let has_grown = after.segment.bytes != before.segment.bytes;
        let is_due = |file| has_grown || before.has_fault(&name(file)) || after.has_fault(&name(file));
        if is_due(SegmentFile::AbortedIndex) {
            open?;
            self.segment.aborted = AbortedDigest::default().extended(after.indexes.aborted.entries());
            self.add(disk, layout, &name(SegmentFile::AbortedIndex), after.indexes.aborted.encode()).await?;
        }
        if is_due(SegmentFile::TimeIndex) || is_due(SegmentFile::OffsetIndex) {
            after.indexes.times.append_last(after.latest.timestamp, after.latest.offset);
            self.add(disk, layout, &name(SegmentFile::TimeIndex), after.indexes.times.encode()).await?;
            self.add(disk, layout, &name(SegmentFile::OffsetIndex), after.indexes.offsets.encode()).await?;
        }
        Ok(())
    }

    async fn add(
        &mut self,
        disk: &dyn Disk,
        layout: &LogLayout,
        name: &str,
        content: Vec<u8>,
    ) -> Result<(), Error> {
        let path = temp_path(layout, name);
        let failed = |error| Error::opening(&path, error);
        let file = disk.open(&path, Mode::BufferedCreate).await.map_err(failed)?;
        file.write_at(0, Bytes::from(content), Sync::Later, Class::Background).await.map_err(failed)?;
        file.sync().await.map_err(failed)?;
        self.renames.push((path, format!("{}/{name}", layout.directory)));
        Ok(())
    }

    /// Installs the files of a log that is not open. Otherwise use [`Log::install`](crate::log::Log::install).
    pub async fn install(&self, disk: &dyn Disk) -> Result<(), Error> {
        for (from, to) in &self.renames {
            disk.rename(from, to).await.map_err(|error| Error::io(to, error))?;
        }
        if let Some(path) = &self.removal {
            disk.remove(path).await.map_err(|error| Error::io(path, error))?;
        }
        if let Some(path) = &self.truncation {
            let file = disk.open(path, Mode::Direct).await.map_err(|error| Error::opening(path, error))?;
            file.truncate(self.segment.bytes.into()).await.map_err(|error| Error::io(path, error))?;
            file.sync().await.map_err(|error| Error::io(path, error))?;
        }
        disk.sync_dir(&self.directory).await.map_err(|error| Error::io(&self.directory, error))
    }

    /// Removes the files of a replacement that is not installed. Recovery removes any that remain.
    pub async fn discard(disk: &dyn Disk, layout: &LogLayout) {
        let entries = disk.list(&layout.directory).await.unwrap_or_default();
        for entry in entries.iter().filter(|it| it.name.starts_with(&temp_prefix(layout))) {
            let _ = disk.remove(&format!("{}/{}", layout.directory, entry.name)).await;
        }
    }
}

/// Without it, recovery has derived the state of the later segments from the batches that it could find.
async fn lacks_next_snapshot(
    disk: &dyn Disk,
    layout: &LogLayout,
    segment: SegmentLayout,
) -> Result<bool, Error> {
    for later in layout.segments.iter().filter(|it| it.base_offset > segment.base_offset) {
        if exists(disk, &layout.path(later.base_offset, SegmentFile::Log)).await {
            return Ok(OpenTransactions::of_snapshot(disk, layout, *later).await?.is_none());
        }
    }
    Ok(false)
}

async fn exists(disk: &dyn Disk, path: &str) -> bool {
    disk.open(path, Mode::Direct).await.is_ok()
}

/// The path at which the new version of the file `name` is written.
pub(super) fn temp_path(layout: &LogLayout, name: &str) -> String {
    let kind = name.rsplit('.').next().unwrap_or(name);
    format!("{}/{}{kind}{TEMP_SUFFIX}", layout.directory, temp_prefix(layout))
}

/// The topic id keeps a late rename from reaching a new topic of the same name.
fn temp_prefix(layout: &LogLayout) -> String {
    format!("{REPAIR_PREFIX}{}-", layout.topic_id)
}
