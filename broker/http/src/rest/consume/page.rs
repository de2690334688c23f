//! The records of one response, which count towards the port's memory for pages until they are sent. When
//! that is scarce, pages get smaller, so slow clients hold up only the readers of large records.

use bytes::Bytes;
use fairness::Reservation;

use super::format::RECORD_BYTES_MAX;

/// This much of a page needs no budget, since readers are limited.
const SMALL_BYTES: usize = 128 << 10;
const LARGE_BYTES: usize = 4 << 20;

/// It takes its first record whatever its size, once there is memory for it.
pub(super) struct Page {
    /// Each record's offset and JSON.
    records: Vec<(i64, String)>,
    records_max: usize,
    /// The size of the keys and values as they are stored.
    payload_bytes: usize,
    payload_bytes_max: usize,
    json_bytes: usize,
    has_refused: bool,
    is_large: bool,
    /// The size of a first record for which there was no memory.
    awaited_bytes: Option<usize>,
    reservation: Reservation,
}

struct Rendered {
    text: String,
    _reservation: Reservation,
}

impl Page {
    pub(super) fn new(
        reservation: Reservation,
        records_max: Option<usize>,
        payload_bytes_max: Option<usize>,
    ) -> Self {
        Self {
            records: Vec::new(),
            records_max: records_max.unwrap_or(usize::MAX),
            payload_bytes: 0,
            payload_bytes_max: payload_bytes_max.unwrap_or(usize::MAX),
            json_bytes: 0,
            has_refused: false,
            is_large: false,
            awaited_bytes: None,
            reservation,
        }
    }

    /// Makes the page large if the budget allows.
    pub(super) fn enlarge(&mut self) {
        self.is_large = self.is_large || !self.reservation.is_scarce() && self.reserve(LARGE_BYTES);
    }

    /// Gives back a share of the budget that the page does not use.
    pub(super) fn shrink(&mut self) {
        self.is_large &= self.json_bytes >= SMALL_BYTES;
        assert!(self.reservation.resize(self.json_bytes.saturating_sub(SMALL_BYTES)), "records are reserved");
    }

    pub(super) fn awaits_memory(&self) -> bool {
        self.awaited_bytes.is_some()
    }

    /// Returns false while there is still no memory for the first record, so that it is not fetched in vain.
    pub(super) fn try_resume(&mut self) -> bool {
        self.awaited_bytes = self.awaited_bytes.filter(|bytes| !self.reserve(*bytes));
        !self.awaits_memory()
    }

    /// How many bytes are worth fetching.
    pub(super) fn fetch_bytes(&self) -> usize {
        self.capacity().min(self.payload_bytes_max.max(SMALL_BYTES))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn is_ready(&self, payload_bytes_min: usize) -> bool {
        !self.is_empty() && (self.has_refused || self.payload_bytes >= payload_bytes_min)
    }

    /// Returns whether a record of this size fits. After one refusal, none does.
    pub(super) fn admit(&mut self, payload_bytes: usize) -> bool {
        let is_full = self.records.len() >= self.records_max
            || self.json_bytes + payload_bytes > self.capacity()
            || self.payload_bytes + payload_bytes > self.payload_bytes_max;
        self.has_refused |= is_full && !self.is_empty();
        // Base64 adds a third. A record that is too large must get to its error, and not wait forever.
        !self.has_refused
            && !self.awaits_memory()
            && self.make_room(RECORD_BYTES_MAX.min(payload_bytes / 3 * 4))
    }

    /// Returns false if there is no memory for the record.
    #[must_use]
    pub(super) fn push(&mut self, offset: i64, payload_bytes: usize, json: String) -> bool {
        if !self.make_room(json.len()) {
            return false;
        }
        self.payload_bytes += payload_bytes;
        self.json_bytes += json.len();
        self.records.push((offset, json));
        true
    }

    /// Returns a JSON array between `prefix` and `suffix`.
    pub(super) fn into_json(self, prefix: &str, suffix: &str) -> Bytes {
        let mut parts = vec![prefix, "["];
        parts.extend(self.records.iter().flat_map(|(_, json)| [",", json.as_str()]).skip(1));
        parts.extend(["]", suffix]);
        Bytes::from_owner(Rendered { text: parts.concat(), _reservation: self.reservation })
    }

    /// Returns a server-sent event for each record.
    pub(super) fn into_events(self) -> Bytes {
        let text = self
            .records
            .into_iter()
            .map(|(offset, json)| format!("id: {offset}\ndata: {json}\n\n"))
            .collect();
        Bytes::from_owner(Rendered { text, _reservation: self.reservation })
    }

    fn capacity(&self) -> usize {
        if self.is_large { LARGE_BYTES } else { SMALL_BYTES }
    }

    fn make_room(&mut self, record_bytes: usize) -> bool {
        let fits = self.reserve(self.json_bytes + record_bytes);
        match fits {
            true => {}
            false if self.is_empty() => self.awaited_bytes = Some(record_bytes),
            false => self.has_refused = true,
        }
        fits
    }

    fn reserve(&mut self, page_bytes: usize) -> bool {
        self.reservation.resize(page_bytes.saturating_sub(SMALL_BYTES).max(self.reservation.amount()))
    }
}

impl AsRef<[u8]> for Rendered {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use fairness::Budget;

    use super::*;

    fn fill(budget: &Budget, bytes: usize) -> Page {
        let mut page = Page::new(budget.reservation(None), None, None);
        page.enlarge();
        assert_eq!(
            page.admit(bytes / 2) && page.push(0, bytes / 2, "1".repeat(bytes)),
            !page.awaits_memory()
        );
        page.shrink();
        page
    }

    #[test]
    fn unsent_pages_make_later_ones_small() {
        let budget = Budget::new(2 * LARGE_BYTES);
        let fill = || fill(&budget, 2 * SMALL_BYTES);
        let mut unsent: Vec<Bytes> = (0..=LARGE_BYTES / SMALL_BYTES).map(|_| fill().into_events()).collect();
        assert!(!fill().admit(1));
        unsent.pop();
        assert!(fill().admit(1));
    }

    #[test]
    fn a_large_record_waits_for_unsent_ones_and_a_small_one_does_not() {
        let budget = Budget::with_overdraft(LARGE_BYTES, 8 * LARGE_BYTES);
        let unsent = fill(&budget, 2 * LARGE_BYTES).into_json("", "");
        let mut waiting = fill(&budget, 2 * LARGE_BYTES);
        assert_eq!(budget.used(), 2 * LARGE_BYTES - SMALL_BYTES);
        assert!(waiting.is_empty() && !waiting.try_resume() && !fill(&budget, SMALL_BYTES).is_empty());
        drop(unsent);
        assert!(waiting.try_resume() && waiting.admit(LARGE_BYTES));
    }

    #[test]
    fn no_record_is_too_large_for_an_unused_budget() {
        let reservation = crate::delivery::response_budget(1).reservation(Some(fairness::Name::of("a")));
        assert!(Page::new(reservation, None, None).admit(2 * RECORD_BYTES_MAX));
    }
}
