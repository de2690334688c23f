//! Restores duplicate detection after loading a producer snapshot. A snapshot has only each producer's last
//! batch, but a client may also retry the four before it. Kafka rejects those as out of order, which is fatal
//! for the producer. Millstream finds them by scanning the data just before the snapshot.

use super::Recovery;
use super::listing::Listing;
use super::scan::{ScanStart, scan};
use crate::Error;
use crate::batch_info::BatchOrigin;
use crate::format::SegmentFile;
use crate::segment::index_files::read_indexes;
use crate::segment::offset_index::OffsetIndex;

/// How far back to scan: five batches of Kafka's default maximum size.
const LOOKBACK_BYTES: u32 = 5 << 20;

impl Recovery<'_> {
    /// Adds earlier batches to the producers loaded from the snapshot at `offset`. Corruption found here is
    /// left for a reader to report.
    pub(super) async fn load_recent_batches(
        &mut self,
        offset: i64,
        listing: &Listing<'_>,
    ) -> Result<(), Error> {
        let before = listing.logs.range(..offset).next_back().filter(|_| !self.producers.is_empty());
        let Some((&base_offset, Ok(len))) = before.map(|(base, len)| (base, u32::try_from(*len))) else {
            return Ok(());
        };
        let indexes = match read_indexes(self.disk, &self.directory, base_offset, self.config).await {
            Err(Error::Corrupt { .. }) => return Ok(()),
            read => read?,
        };
        let (position, stop) =
            indexes.map_or((0, len), |indexes| lookback_range(&indexes.offsets, offset, len));
        let path = self.path(base_offset, SegmentFile::Log);
        let file = self.open(&path).await?;
        let start = ScanStart { position, ..ScanStart::at_the_beginning(base_offset, self.config) };
        let scanning = scan(file, base_offset, start, stop, |facts, _| {
            if let BatchOrigin::Producer(batch) = &facts.origin {
                self.producers.add_earlier(batch, facts.base_offset, facts.max_timestamp);
            }
        });
        scanning.await.map(drop).map_err(|error| Error::io(&path, error))
    }
}

/// The byte range to scan before `offset`, in a segment of `len` bytes.
fn lookback_range(index: &OffsetIndex, offset: i64, len: u32) -> (u32, u32) {
    let stop = index.position_beyond(index.lookup(offset), 1).unwrap_or(len).min(len);
    let positions = index.entries().map(|(_, position)| position);
    (
        positions.take_while(|position| *position <= stop.saturating_sub(LOOKBACK_BYTES)).last().unwrap_or(0),
        stop,
    )
}
