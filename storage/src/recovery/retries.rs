//! Restores duplicate detection after loading a producer snapshot. A snapshot has only each producer's last
//! batch, but a client may also retry the four before it. Kafka rejects those as out of order, which is fatal
//! for the producer. Millstream finds them by scanning the data just before the snapshot.

use super::Recovery;
use super::listing::Listing;
use super::scan::{ScanStart, scan};
use crate::Error;
use crate::batch_info::BatchOrigin;
use crate::format::SegmentFile;
use crate::segment::offset_index::Entry;
use crate::segment::sparse_index::IndexEntry;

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
        let (position, stop) = self.lookback_range(base_offset, offset, len).await?;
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

    /// The byte range to scan before `offset`, in a segment of `len` bytes.
    async fn lookback_range(&self, base_offset: i64, offset: i64, len: u32) -> Result<(u32, u32), Error> {
        let Some(index) = self.index_files(base_offset).open::<Entry>().await? else { return Ok((0, len)) };
        let after = index.search(|it| it.offset(base_offset) <= offset).await?.after;
        let stop = after.map_or(len, |it| it.position.min(len));
        let before = index.search(|it| it.position <= stop.saturating_sub(LOOKBACK_BYTES)).await?.before;
        Ok((before.map_or(0, |it| it.position), stop))
    }
}
