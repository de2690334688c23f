//! Searches an index file in place, one page at a time.
//!
//! Nothing is validated here. Whoever relies on an entry compares it with its batch.

use std::io;

use bytes::Bytes;

use super::sparse_index::{IndexEntry, Neighbors};
use crate::disk::{Class, File};

#[derive(Clone, Copy)]
pub(crate) struct Page {
    pub(crate) number: u32,
    position: u64,
    /// The last page is shorter, and grows with an active segment.
    pub(crate) bytes: usize,
}

impl Page {
    pub(crate) async fn read(self, file: &dyn File, class: Class) -> io::Result<Bytes> {
        file.read_at(self.position, self.bytes, class).await
    }
}

/// Finds the point among the first `count` entries at which `is_before` turns false, starting at the entry
/// `guess`. The zeros of a preallocated or torn file count as being after it.
pub(crate) async fn search<E: IndexEntry>(
    count: usize,
    guess: usize,
    load: impl AsyncFn(Page) -> io::Result<Bytes>,
    is_before: impl Fn(E) -> bool,
) -> io::Result<Neighbors<E>> {
    let mut found = Neighbors::NONE;
    let (mut low, mut high) = (0, count.div_ceil(PAGE_ENTRIES));
    // A sequential reader needs the same page as before, or the next.
    let mut guesses = [guess / PAGE_ENTRIES, guess / PAGE_ENTRIES + 1].into_iter();
    while low < high {
        let number = guesses.find(|it| (low..high).contains(it)).unwrap_or(low.midpoint(high));
        let first = number * PAGE_ENTRIES;
        let bytes = (count - first).min(PAGE_ENTRIES) * E::BYTES;
        let page = load(Page { number: number as u32, position: (first * E::BYTES) as u64, bytes }).await?;
        let within = search_page(&page[..bytes.min(page.len())], first, &is_before);
        if within.before.is_some() {
            (found.before, found.count, low) = (within.before, first + within.count, number + 1);
        }
        if within.count < PAGE_ENTRIES {
            (found.after, high) = (within.after, number);
        }
    }
    Ok(found)
}

/// `first` is the number of the page's first entry. The result satisfies `is_before` even if the entries are
/// out of order.
fn search_page<E: IndexEntry>(page: &[u8], first: usize, is_before: impl Fn(E) -> bool) -> Neighbors<E> {
    let (mut found, mut high) = (Neighbors::NONE, page.len() / E::BYTES);
    while found.count < high {
        let at = found.count.midpoint(high);
        let bytes = &page[at * E::BYTES..][..E::BYTES];
        let is_padding = first + at > 0 && bytes.iter().all(|byte| *byte == 0);
        match (!is_padding).then(|| E::decode(bytes)) {
            Some(entry) if is_before(entry) => (found.before, found.count) = (Some(entry), at + 1),
            after => (found.after, high) = (after, at),
        }
    }
    found
}

/// One block of an offset index.
const PAGE_ENTRIES: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::Executor;
    use crate::segment::offset_index::{Entry, OffsetIndex};

    #[test]
    fn search_in_place_agrees_with_the_decoded_index() {
        for (count, padding) in [(0, 0), (1, 0), (512, 0), (512, 700), (513, 3), (3000, 0), (3000, 9000)] {
            let mut index = OffsetIndex::new(0, 1 << 20);
            (1..=count).for_each(|at| assert!(index.append(at.into(), at)));
            let file = Bytes::from([index.encode(), vec![0; padding * Entry::BYTES]].concat());
            let load = async |page: Page| Ok(file.slice(page.position as usize..));
            for target in [0, 1, 511, 512, 513, 1024, 2999, 3000, 3001] {
                for guess in [0, 600, 2999, 20_000] {
                    let is_before = |entry: Entry| entry.position <= target;
                    let searching = search(file.len() / Entry::BYTES, guess, &load, is_before);
                    assert_eq!(Executor::new(1).block_on(searching).ok(), index.0.search(is_before));
                }
            }
        }
    }
}
