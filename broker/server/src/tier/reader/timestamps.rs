//! Looks up remote records by time. The metadata selects the segments, and their time indexes the chunks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use reactor::offload::offload_to;
use reactor::{Pool, host};
use storage::disk::Class;
use storage::log::TimestampAndOffset;

use super::view::{ReadError, SEGMENTS_PER_STEP, Section, View};
use crate::partition::remote::{TimeSearch, newer};

type SearchResult = Result<Option<TimestampAndOffset>, ReadError>;

/// Searches at least the records that are remote at the call.
pub(super) async fn search(view: &View, search: TimeSearch) -> SearchResult {
    let (TimeSearch::First(since) | TimeSearch::Newest(since)) = search;
    let (mut offsets, mut passed) = (0..view.local.local_start_offset(), 0);
    let mut candidates = BTreeMap::new();
    loop {
        offsets.start = offsets.start.max(view.local.start_offset());
        if offsets.is_empty() {
            break;
        }
        let section = view.section(offsets.start).await?;
        (offsets.start, passed) = (section.offsets.end, passed + 1);
        let largest = section.segment.max_timestamp_ms;
        match search {
            _ if largest < since => {}
            TimeSearch::First(_) => {
                if let found @ Some(_) = search_section(view, section, search).await? {
                    return Ok(found);
                }
            }
            TimeSearch::Newest(_) => {
                _ = candidates.insert((largest, Reverse(section.offsets.start)), section)
            }
        }
        if passed % SEGMENTS_PER_STEP == 0 {
            host().yield_as(Class::Background).await;
        }
    }
    let mut newest: Option<TimestampAndOffset> = None;
    for (bound, section) in candidates.into_iter().rev() {
        if newest.is_some_and(|it| (it.timestamp, Reverse(it.offset)) > bound) {
            break;
        }
        let found = match search_section(view, section.clone(), TimeSearch::First(bound.0)).await? {
            // The segment's newest record has been deleted or truncated.
            None => search_section(view, section, search).await?,
            found => found,
        };
        newest = newer(newest, found);
    }
    Ok(newest)
}

async fn search_section(view: &View, mut section: Section, search: TimeSearch) -> SearchResult {
    let (TimeSearch::First(since) | TimeSearch::Newest(since)) = search;
    let (map, mut newest) = (view.map(&section).await?, None);
    section.offsets.start = section.offsets.start.max(map.offset_before(since));
    while let Some(found) = view.first_chunk(&section, &map).await? {
        found.download.unread_since_ns.set(None);
        let (chunk, offsets) = (found.chunk.clone(), section.offsets.clone());
        let searching = offload_to(Pool::Validator, move || match search {
            TimeSearch::First(since) => chunk.first_since(offsets, since),
            TimeSearch::Newest(_) => chunk.newest(offsets),
        });
        let record = searching.await.map_err(|cause| ReadError::Batch(section.offsets.start, cause))?;
        newest = newer(newest, record.filter(|it| it.timestamp >= since));
        if newest.is_some() && matches!(search, TimeSearch::First(_)) {
            break;
        }
        section.offsets.start = found.chunk.offsets().end;
    }
    Ok(newest)
}
