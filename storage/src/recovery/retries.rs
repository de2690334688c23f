//! A snapshot has each producer's last batch, and a client may send the four before it again, too. Kafka then calls them out of
//! order, which ends the producer. Here they are looked for in what was written just before the snapshot.

use super::Recovery;
use super::listing::Listing;
use super::scan::{Start, scan};
use crate::Error;
use crate::facts::Writer;
use crate::format::SegmentFile;
use crate::log::read_indexes;
use crate::segment::offset_index::OffsetIndex;

/// Five batches of the largest that Kafka takes by default.
const BEFORE_BYTES: u32 = 5 << 20;

impl Recovery<'_> {
    /// After producers were taken from the snapshot at `offset`. Damage met here is left to whoever reads it.
    pub(super) async fn expect_retries(&mut self, offset: i64, listing: &Listing<'_>) -> Result<(), Error> {
        let before = listing.logs.range(..offset).next_back().filter(|_| !self.producers.is_empty());
        let Some((&base_offset, Ok(len))) = before.map(|(base, len)| (base, u32::try_from(*len))) else {
            return Ok(());
        };
        let indexes = match read_indexes(self.disk, &self.folder, base_offset, self.config).await {
            Err(Error::Corrupt { .. }) => return Ok(()),
            read => read?,
        };
        let (position, stop) = indexes.map_or((0, len), |indexes| just_before(&indexes.offsets, offset, len));
        let path = self.path(base_offset, SegmentFile::Log);
        let file = self.open(&path).await?;
        let start = Start { position, ..Start::at_the_beginning(base_offset, self.config) };
        let scanning = scan(file, base_offset, start, stop, |facts, _| {
            if let Writer::Producer(batch) = &facts.writer {
                self.producers.add_earlier(batch, facts.base_offset, facts.max_timestamp);
            }
        });
        scanning.await.map(drop).map_err(|error| Error::io(&path, error))
    }
}

/// From where to where in a segment of `len` bytes.
fn just_before(index: &OffsetIndex, offset: i64, len: u32) -> (u32, u32) {
    let stop = index.position_beyond(index.lookup(offset), 1).unwrap_or(len).min(len);
    let positions = index.entries().map(|(_, position)| position);
    (
        positions.take_while(|position| *position <= stop.saturating_sub(BEFORE_BYTES)).last().unwrap_or(0),
        stop,
    )
}
