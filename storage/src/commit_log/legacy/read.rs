//! Reads a whole file of version 1 or 2.

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::format::{FileHeader, Frame, Group};
use crate::Error;
use crate::commit_log::format::GROUP_BYTES_MAX;
use crate::commit_log::regions::region_position;
use crate::disk::{BLOCK_BYTES, Class, File};
use crate::format::Corruption;

const READ_BYTES_MAX: u64 = 8 << 20;
const CONCURRENT_REGION_READS: usize = 4;

#[derive(Default)]
pub(crate) struct Content {
    pub(crate) salt: u64,
    /// In write order. Those after a corrupt group of their region are left out.
    pub(crate) frames: Vec<Frame>,
    /// The position of an invalid last group.
    pub(crate) torn: Option<u64>,
    /// Set if data before the last group is invalid.
    pub(crate) corruption: Option<Corruption>,
}

pub(crate) async fn read(file: &dyn File, name: &str, len: u64) -> Result<Content, Error> {
    let reader = Reader { file, name, len };
    let header = reader.read(0, BLOCK_BYTES as u64).await?;
    let (salt, (regions, gap)) = if let Some(header) = FileHeader::parse(&header) {
        (header.salt, reader.read_live_regions(header).await?)
    } else if let Some(salt) = FileHeader::parse_v1(&header) {
        (salt, reader.halves(salt).await?)
    } else {
        let corruption = Some(Corruption::new(0, "not a commit log (invalid file header)"));
        return Ok(Content { corruption, ..Content::default() });
    };
    let found = "a corrupt commit log write is followed by an acknowledged one";
    Ok(Content {
        salt,
        frames: regions.iter().flat_map(|region| &region.groups).flat_map(Group::frames).collect(),
        torn: regions.iter().rfind(|region| region.torn.is_some()).map(Region::end),
        corruption: gap.map(|position| Corruption { position, found: found.to_owned() }),
    })
}

/// A file's regions in write order, and the position of a corrupt group.
type Regions = (Vec<Region>, Option<u64>);

struct Reader<'a> {
    file: &'a dyn File,
    name: &'a str,
    len: u64,
}

/// The valid groups at the start of one region.
struct Region {
    position: u64,
    /// All of one generation, with consecutive sequence numbers.
    groups: Vec<Group>,
    /// The generation of a valid group found after an invalid one, which shows that the invalid one was not
    /// the last write.
    stray: Option<u64>,
    /// The generation of a torn live group directly after `groups`.
    torn: Option<u64>,
}

impl Reader<'_> {
    async fn read(&self, position: u64, bytes: u64) -> Result<Bytes, Error> {
        let end = self.len.min(position + bytes);
        let mut all = BytesMut::new();
        for from in (position..end).step_by(READ_BYTES_MAX as usize) {
            let read = self.file.read_at(from, (end - from).min(READ_BYTES_MAX) as usize, Class::Read).await;
            let read = read.map_err(|error| Error::io(self.name, error))?;
            if bytes <= READ_BYTES_MAX {
                return Ok(read);
            }
            all.extend_from_slice(&read);
        }
        Ok(all.freeze())
    }

    /// Reads the live regions, in write order.
    async fn read_live_regions(&self, header: FileHeader) -> Result<Regions, Error> {
        let count = self.len.saturating_sub(BLOCK_BYTES as u64).div_ceil(header.region_bytes);
        let reads = stream::iter(0..count).map(|index| self.region(header, index));
        let mut regions: Vec<Region> = reads.buffered(CONCURRENT_REGION_READS).try_collect().await?;
        regions.sort_by_key(Region::generation);
        // A torn group must be the very last one, or have been rewritten. A gap without a torn group is not
        // corruption: a file copied from a running broker has regions from different moments, and each log
        // then reports the offsets it is missing.
        let is_corrupt = |region: &&Region| {
            let Some(torn) = region.torn else { return region.stray.is_some() };
            let next = regions.iter().find(|next| next.generation().is_some_and(|next| next > torn));
            region.stray.is_some() || next.is_some_and(|next| !next.follows(region))
        };
        let gap = regions.iter().find(is_corrupt).map(Region::end);
        Ok((regions, gap))
    }

    async fn region(&self, header: FileHeader, index: u64) -> Result<Region, Error> {
        let position = region_position(index, header.region_bytes);
        let is_live = |group: &Group| group.generation >= header.first_generation;
        // Read only the start first: most groups are small, and a reclaimed region need not be read further.
        let start = self.read(position, header.region_bytes.min(GROUP_BYTES_MAX as u64 / 16)).await?;
        let mut region = Region { position, groups: Vec::new(), stray: None, torn: None };
        if Group::parse(header.salt, &start, 0).is_none_or(|first| is_live(&first)) {
            let bytes = self.read(position, header.region_bytes).await?;
            region.groups = valid_groups(header.salt, &bytes, is_live);
            // In a copied file the header may be older than the region, and still count overwritten
            // generations as live.
            let oldest = region.generation().unwrap_or(header.first_generation);
            region.find_stray(header.salt, &bytes, |group| group.generation >= oldest);
            let claimed = Group::claimed_generation(&bytes, (region.end() - position) as usize);
            region.torn = claimed.filter(|generation| *generation >= oldest);
        }
        Ok(region)
    }

    /// Reads a version 1 file, which has two regions and does not record when one is reclaimed.
    async fn halves(&self, salt: u64) -> Result<Regions, Error> {
        let half_bytes = self.len.saturating_sub(BLOCK_BYTES as u64) / 2;
        let mut halves = Vec::new();
        for position in [0, 1].map(|index| region_position(index, half_bytes)) {
            let bytes = self.read(position, half_bytes).await?;
            let groups = valid_groups(salt, &bytes, |first| first.sequence == 0);
            let mut half = Region { position, groups, stray: None, torn: None };
            let (generation, count) = (half.generation(), half.groups.len());
            half.find_stray(salt, &bytes, |group| {
                group.sequence as usize > count && generation.is_none_or(|own| own == group.generation)
            });
            halves.push(half);
        }
        for at in [0, 1] {
            let Some(stray) = halves[at].stray else { continue };
            // When a half is reused, a torn first group can destroy some old groups and leave later ones
            // intact.
            let was_being_reused = halves[at].end() - halves[at].position < GROUP_BYTES_MAX as u64
                && halves[1 - at].generation().is_some_and(|other| other > stray);
            if !was_being_reused {
                let gap = halves[at].end();
                halves.sort_by_key(Region::generation);
                return Ok((halves, Some(gap)));
            }
        }
        halves.retain(|half| half.stray.is_none());
        halves.sort_by_key(Region::generation);
        Ok((halves, None))
    }
}

/// Parses the consecutive valid groups at the start of a region, provided that the first one is live.
fn valid_groups(salt: u64, bytes: &Bytes, is_live: impl Fn(&Group) -> bool) -> Vec<Group> {
    let (mut groups, mut position) = (Vec::<Group>::new(), 0);
    while let Some(group) = Group::parse(salt, bytes, position) {
        let follows = |last: &Group| {
            last.generation == group.generation && last.sequence.wrapping_add(1) == group.sequence
        };
        if !groups.last().map_or_else(|| is_live(&group), follows) {
            break;
        }
        position += group.bytes;
        groups.push(group);
    }
    groups
}

impl Region {
    fn generation(&self) -> Option<u64> {
        self.groups.first().map(|first| first.generation)
    }

    /// The file position after the region's last valid group.
    fn end(&self) -> u64 {
        self.position + self.groups.iter().map(|group| group.bytes as u64).sum::<u64>()
    }

    fn find_stray(&mut self, salt: u64, bytes: &Bytes, is_later: impl Fn(&Group) -> bool) {
        let positions = ((self.end() - self.position) as usize..bytes.len()).step_by(BLOCK_BYTES).skip(1);
        let stray = positions.filter_map(|position| Group::parse(salt, bytes, position)).find(is_later);
        self.stray = stray.map(|stray| stray.generation);
    }

    fn follows(&self, before: &Self) -> bool {
        let (Some(last), Some(first)) = (before.groups.last(), self.groups.first()) else { return false };
        // A write that failed for lack of space may still be intact on disk, and its sequence number was then
        // reused.
        first.generation == last.generation + 1 && first.sequence.wrapping_sub(last.sequence) <= 1
    }
}
