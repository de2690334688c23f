//! Reads a commit log of an earlier run, one region at a time, and indexes its frames by log. Only the newest
//! regions stay in memory. A replay reads the other frames again, if it needs them at all.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};

use super::earlier_file::EarlierFile;
use super::format::{
    FileHeader, GROUP_BYTES_MAX, GroupHeader, SERIAL_VERSION, parse_file_name, stated_version,
};
use super::leftover::{Leftover, LogKey, Runs};
use super::legacy::{self, Frame};
use super::region_scan::{FoundFrame, FoundGroup, Hole, scan_region, validate};
use super::regions::region_position;
use super::source::Source;
use crate::Error;
use crate::disk::{BLOCK_BYTES, Class, Disk, File, Mode};
use crate::format::{COMMIT_LOG_VERSION, Corruption};
use crate::lease::{CommitLogId, LeaseFiles};

/// The core in the name of a file with which version 2 marked a move between cores. It is no commit log.
const MOVE_MARKER_CORE: u32 = u32::MAX;
/// One region is read while another is scanned.
const CONCURRENT_REGION_READS: usize = 2;
/// Larger than any region that is written. It bounds the memory that a file can claim.
const READ_REGION_BYTES_MAX: u64 = 64 << 20;
/// The tails' memory grows with the number of logs. This is one log's share, with frame headers and padding.
const CACHE_BYTES_PER_LOG: usize = 64 << 10;

/// How a commit log is read.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScanOptions {
    /// How much of the newest regions stays in memory for the replay.
    pub cache_bytes: usize,
    /// With frames of many logs, `cache_bytes` rises up to this, if it is larger.
    pub cache_bytes_max: usize,
    /// Treats blocks that the device cannot read as corruption, and takes what is intact of earlier versions.
    pub is_salvaging: bool,
}

/// The result of reading one commit log.
pub struct Scan {
    pub file: EarlierFile,
    pub logs: BTreeMap<LogKey, Leftover>,
}

impl Scan {
    /// Reads the commit log `name` in the data directory with the index `dir`, and passes each frame of the
    /// current version to `visit`. Fails for lack of resources, for a later version, and for a corrupt file
    /// of an earlier one.
    pub async fn read(
        disk: &dyn Disk,
        (dir, name): (usize, &str),
        options: ScanOptions,
        visit: &mut dyn FnMut(&FoundFrame<'_>),
    ) -> Result<Self, Error> {
        let mut scan = Self { file: EarlierFile::new(dir, name), logs: BTreeMap::new() };
        if parse_file_name(name).is_some_and(|(core, _)| core == MOVE_MARKER_CORE) {
            scan.file.is_legacy = true;
            return Ok(scan);
        }
        let read = async {
            let reader = Reader::open(disk, name, options).await?;
            scan.read_any_version(&reader, visit).await?;
            Ok(reader.first_skipped.get())
        };
        let unreadable = |position| Corruption { position, found: "the device cannot read it".to_owned() };
        match read.await {
            Ok(skipped) => {
                skipped.into_iter().for_each(|it| scan.file.add_unbounded_corruption(unreadable(it)))
            }
            Err(error @ Error::Io { .. }) if !error.is_transient() => match options.is_salvaging {
                true if error.is_media_error() => scan.file.add_unbounded_corruption(unreadable(0)),
                true => return Err(error),
                false => scan.file.error = Some(error),
            },
            Err(error) => return Err(error),
        }
        Ok(scan)
    }

    /// The frames of a file of version 1 or 2. Those of each log are in write order.
    pub fn legacy_frames(&self) -> impl Iterator<Item = Frame> {
        self.logs.values().flat_map(|it| it.legacy_frames(self.file.dir, &LeaseFiles::default()).0)
    }

    async fn read_any_version(
        &mut self,
        reader: &Reader<'_>,
        visit: &mut dyn FnMut(&FoundFrame<'_>),
    ) -> Result<(), Error> {
        let start = reader.read(0, 2 * BLOCK_BYTES as u64).await?;
        let (block, first_group) = start.split_at(start.len().min(BLOCK_BYTES));
        let invalid_header = Corruption::new(0, "not a commit log (invalid file header)");
        if let Some(header) =
            FileHeader::parse_block(block).filter(|it| it.region_bytes <= READ_REGION_BYTES_MAX)
        {
            self.read_regions(reader, header, visit).await?;
        } else if let Some(header) = FileHeader::infer(first_group, reader.bytes) {
            self.file.add_unbounded_corruption(invalid_header);
            self.read_regions(reader, header, visit).await?;
        } else if reader.is_legacy().await? {
            self.read_legacy(reader).await?;
        } else if let Some(version) = stated_version(block)
            && version > COMMIT_LOG_VERSION
        {
            let found = format!("commit log version {version} is from a later version of Millstream");
            return Err(Corruption::new(8, found).at(reader.name));
        } else if start.iter().any(|byte| *byte != 0) {
            // A blank file is normal if its creation was interrupted. No lease names it then.
            self.file.add_unbounded_corruption(invalid_header);
        }
        Ok(())
    }

    async fn read_legacy(&mut self, reader: &Reader<'_>) -> Result<(), Error> {
        self.file.is_legacy = true;
        let legacy::Content { salt, frames, torn, corruption } =
            legacy::read(&*reader.file, reader.name, reader.bytes).await?;
        match corruption {
            Some(corruption) if !reader.options.is_salvaging => return Err(corruption.at(reader.name)),
            Some(corruption) => self.file.add_unbounded_corruption(corruption),
            None => self.file.torn = torn,
        }
        let (_, number) = parse_file_name(reader.name).unwrap_or_default();
        self.logs = Leftover::of_legacy_file((self.file.dir, number), salt, frames);
        Ok(())
    }

    async fn read_regions(
        &mut self,
        reader: &Reader<'_>,
        header: FileHeader,
        visit: &mut dyn FnMut(&FoundFrame<'_>),
    ) -> Result<(), Error> {
        let (core, number) = parse_file_name(reader.name).unwrap_or_default();
        let id = *self.file.id.insert(CommitLogId::new(core, number, header.salt));
        let (mut runs, mut groups) = (Runs::default(), Vec::<FoundGroup>::new());
        let (mut cached, mut uncached) = (VecDeque::<(u64, Bytes)>::new(), Vec::new());
        let read = async |position| (position, reader.read(position, header.region_bytes).await);
        let positions = reader.live_regions(&header).await?;
        let mut regions = stream::iter(positions).map(read).buffered(CONCURRENT_REGION_READS);
        while let Some((position, region)) = regions.next().await {
            let (region, mut has_frames) = (region?, false);
            let found = scan_region(&header, position, &region, &mut |frame| {
                visit(&frame);
                runs.add(&frame);
                has_frames = true;
            });
            if has_frames {
                cached.push_back((position, region));
            }
            while cached.len() as u64 * header.region_bytes > reader.cache_bytes(runs.logs()) as u64 {
                uncached.extend(cached.pop_front().map(|(position, _)| position));
            }
            groups.extend(found);
        }
        let verdict = validate(&header, reader.bytes, groups);
        runs.mark_unproven(|position| verdict.is_in_sequence(position));
        for (frame, position) in &verdict.corrupt_frames {
            runs.add_corrupt(frame);
            self.file
                .corruption
                .push(Corruption { position: *position, found: "a frame is corrupt".to_owned() });
        }
        let missing = |hole: &Hole| Corruption { position: hole.position, found: MISSING_FRAMES.to_owned() };
        self.file.corruption.extend(verdict.holes.iter().map(missing));
        self.file.torn = verdict.torn;
        self.file.holes.extend(verdict.holes);
        self.logs = runs.finish(&Arc::new(Source::new(self.file.dir, id, uncached, cached.into())));
        Ok(())
    }
}

const MISSING_FRAMES: &str = "frames are missing or unreadable";

struct Reader<'a> {
    file: Rc<dyn File>,
    name: &'a str,
    bytes: u64,
    options: ScanOptions,
    /// The position of the first block that could not be read.
    first_skipped: Cell<Option<u64>>,
}

impl<'a> Reader<'a> {
    async fn open(disk: &dyn Disk, name: &'a str, options: ScanOptions) -> Result<Self, Error> {
        let file = disk.open(name, Mode::Direct).await.map_err(|error| Error::opening(name, error))?;
        let bytes = file.len().await.map_err(|error| Error::io(name, error))?;
        Ok(Self { file, name, bytes, options, first_skipped: Cell::new(None) })
    }

    fn cache_bytes(&self, logs: usize) -> usize {
        (logs * CACHE_BYTES_PER_LOG).min(self.options.cache_bytes_max).max(self.options.cache_bytes)
    }

    async fn read(&self, position: u64, bytes: u64) -> Result<Bytes, Error> {
        let bytes = bytes.min(self.bytes.saturating_sub(position)) as usize;
        let read = self.file.read_at(position, bytes, Class::Read).await;
        let error = match read.map_err(|error| Error::io(self.name, error)) {
            Ok(read) => return Ok(read),
            Err(error) => error,
        };
        if !self.options.is_salvaging || !error.is_media_error() {
            return Err(error);
        }
        let mut readable = vec![0; bytes];
        for (at, block) in readable.chunks_mut(BLOCK_BYTES).enumerate() {
            let position = position + (at * BLOCK_BYTES) as u64;
            match self.file.read_at(position, block.len(), Class::Read).await {
                Ok(read) => block[..read.len()].copy_from_slice(&read),
                Err(_) => self.first_skipped.set(self.first_skipped.get().or(Some(position))),
            }
        }
        Ok(readable.into())
    }

    /// Whether the header, or the first group that is left, has an earlier version.
    async fn is_legacy(&self) -> Result<bool, Error> {
        let start = self.read(0, GROUP_BYTES_MAX as u64).await?;
        let of_group = start.chunks(BLOCK_BYTES).skip(1).find_map(stated_version);
        Ok([stated_version(&start), of_group].into_iter().flatten().any(|version| version < SERIAL_VERSION))
    }

    /// The positions of the regions that are not known to be reclaimed, oldest first.
    async fn live_regions(&self, header: &FileHeader) -> Result<Vec<u64>, Error> {
        let mut regions = Vec::new();
        for index in 0..self.bytes.saturating_sub(BLOCK_BYTES as u64).div_ceil(header.region_bytes) {
            let position = region_position(index, header.region_bytes);
            let first = GroupHeader::parse(header.salt, &self.read(position, BLOCK_BYTES as u64).await?);
            let generation = first.map(|first| first.number.generation);
            if generation.is_none_or(|generation| generation >= header.first_generation) {
                regions.push((generation, position));
            }
        }
        regions.sort_unstable();
        Ok(regions.into_iter().map(|(_, position)| position).collect())
    }
}
