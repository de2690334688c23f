//! Reads the frames of a commit log of an earlier run, from its newest regions in memory or from the file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};

use super::format::file_name;
use super::sectors;
use crate::Error;
use crate::disk::{Class, Disk, File, Mode};
use crate::lease::CommitLogId;

const SIZE_BITS: u32 = 20;
/// Reading this much between two frames costs a device about as much as another read.
const GAP_BYTES_MAX: u64 = 128 << 10;
const READ_BYTES_MAX: u64 = 1 << 20;
const BYTES_IN_FLIGHT_MAX: u64 = 2 << 20;
const READS_IN_FLIGHT_MAX: u64 = 16;

/// Where a frame's batches are. There may be millions of these.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    pub(crate) end_offset: i64,
    /// The file position, followed by [`SIZE_BITS`] of the size.
    position_and_size: u64,
}

impl Place {
    pub(super) fn new(end_offset: i64, position: u64, bytes: usize) -> Self {
        Self { end_offset, position_and_size: position << SIZE_BITS | bytes as u64 }
    }

    pub(super) fn position(self) -> u64 {
        self.position_and_size >> SIZE_BITS
    }

    pub(super) fn bytes(self) -> usize {
        (self.position_and_size % (1 << SIZE_BITS)) as usize
    }

    fn end(self) -> u64 {
        self.position() + sectors::stored_bytes(self.position(), self.bytes()) as u64
    }

    /// The batches, if they are within `read`, which starts at the file position `start`.
    fn extract(self, start: u64, read: &[u8]) -> Option<Vec<u8>> {
        // A truncated file may lack the stamp after the last byte.
        let end = read.len().min((self.end() - start) as usize);
        let stored = read.get((self.position() - start) as usize..end)?;
        let mut batches = Vec::with_capacity(self.bytes());
        sectors::read(self.position(), stored, &mut batches);
        (batches.len() == self.bytes()).then_some(batches)
    }
}

/// The file that runs are in, with its newest regions.
pub(crate) struct Source {
    pub(crate) dir: usize,
    pub(super) id: CommitLogId,
    /// By the position of each region with frames: how many of them are older.
    ranks: BTreeMap<u64, usize>,
    /// Those of the highest ranks, with their positions.
    cached: Vec<(u64, Bytes)>,
}

impl Source {
    /// Takes the regions with frames, oldest first.
    pub(super) fn new(dir: usize, id: CommitLogId, uncached: Vec<u64>, cached: Vec<(u64, Bytes)>) -> Self {
        let positions = uncached.into_iter().chain(cached.iter().map(|(position, _)| *position));
        Self { dir, id, ranks: positions.zip(0..).collect(), cached }
    }

    /// That of the frame's region. It never falls within a run.
    pub(super) fn rank(&self, place: Place) -> usize {
        *self.ranks.range(..=place.position()).next_back().expect("a frame is in a region").1
    }

    fn first_cached_rank(&self) -> usize {
        self.ranks.len() - self.cached.len()
    }

    /// Those of a run's places that are not in memory.
    pub(super) fn uncached<'a>(&self, places: &'a [Place]) -> &'a [Place] {
        &places[..places.partition_point(|it| self.rank(*it) < self.first_cached_rank())]
    }

    pub(super) fn read_cached(&self, place: Place) -> Option<Vec<u8>> {
        let (start, region) = &self.cached[self.rank(place).checked_sub(self.first_cached_rank())?];
        Some(place.extract(*start, region).expect("a frame ends in its region"))
    }

    /// Returns a frame's batches.
    pub(super) async fn read(&self, disk: &dyn Disk, place: Place) -> Result<Vec<u8>, Error> {
        if let Some(batches) = self.read_cached(place) {
            return Ok(batches);
        }
        let (file, start) = (self.open(disk).await?, place.position());
        let read = file.read_at(start, (place.end() - start) as usize, Class::Read).await;
        read.and_then(|read| place.extract(start, &read).ok_or(std::io::ErrorKind::UnexpectedEof.into()))
            .map_err(|error| Error::io(&self.name(), error))
    }

    /// Reads frames in file order, and returns their batches by position. It omits those of a read that
    /// fails, because the bad block may lie between them: [`Self::read`] tells.
    pub(super) async fn read_all(&self, disk: &dyn Disk, mut places: Vec<Place>) -> BTreeMap<u64, Vec<u8>> {
        let mut frames = BTreeMap::new();
        let Ok(file) = self.open(disk).await else { return frames };
        places.sort_unstable_by_key(|place| place.position());
        let reads = coalesce(&places);
        let largest = reads.iter().map(|(range, _)| range.end - range.start).fold(1, u64::max);
        let depth = (BYTES_IN_FLIGHT_MAX / largest).clamp(1, READS_IN_FLIGHT_MAX) as usize;
        let read = |(range, _): &(Range<u64>, _)| {
            file.read_at(range.start, (range.end - range.start) as usize, Class::Read)
        };
        let mut results = stream::iter(&reads).map(read).buffered(depth);
        for (range, places) in &reads {
            let Some(Ok(read)) = results.next().await else { continue };
            let frame = |place: &Place| Some((place.position(), place.extract(range.start, &read)?));
            frames.extend(places.iter().filter_map(frame));
        }
        frames
    }

    async fn open(&self, disk: &dyn Disk) -> Result<Rc<dyn File>, Error> {
        disk.open(&self.name(), Mode::Direct).await.map_err(|error| Error::opening(&self.name(), error))
    }

    fn name(&self) -> String {
        file_name(self.id.core, self.id.number)
    }
}

/// Divides sorted places into reads.
fn coalesce(mut places: &[Place]) -> Vec<(Range<u64>, &[Place])> {
    let mut reads = Vec::new();
    while let Some(first) = places.first() {
        let joins = |pair: &&[Place]| {
            pair[1].position() <= pair[0].end() + GAP_BYTES_MAX
                && pair[1].end() <= first.position() + READ_BYTES_MAX
        };
        let last = places.windows(2).take_while(joins).count();
        reads.push((first.position()..places[last].end(), &places[..=last]));
        places = &places[last + 1..];
    }
    reads
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_ends_at_a_wide_gap_and_at_its_size_limit() {
        for (step_kib, expected) in [(1, vec![12]), (100, vec![11, 1]), (200, vec![1; 12])] {
            let places: Vec<_> = (0..12).map(|at| Place::new(0, (at * step_kib) << 10, 100)).collect();
            assert_eq!(coalesce(&places).iter().map(|(_, it)| it.len()).collect::<Vec<_>>(), expected);
        }
    }
}
