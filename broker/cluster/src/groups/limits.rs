//! What a group may ask of the log: a record and a batch are only so large. Kafka finds that out when it appends;
//! here it is known before anything is decided.

/// What the members of a group say of themselves, and what its leader assigns.
pub(super) const GROUP_BYTES_MAX: usize = 16 << 20;
/// Ids that are given out and not yet used, in one group.
pub(super) const EXPECTED_MAX: usize = 10_000;
/// One command's records.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// What a record takes beside the texts in it, at most.
pub(super) const RECORD_BYTES: usize = 64;

/// Whether so many records with so much text in each can be appended together.
pub(super) fn is_one_batch(records: usize, text_bytes: usize) -> bool {
    records.saturating_mul(text_bytes.saturating_add(RECORD_BYTES)) <= BATCH_BYTES_MAX
}
