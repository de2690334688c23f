//! Size limits that keep a group's records and batches appendable. Kafka discovers an excess when it appends;
//! here it is checked before deciding.

/// The limit for the members' protocol metadata, and for the leader's assignments.
pub(super) const GROUP_BYTES_MAX: usize = 16 << 20;
/// The limit for pending member ids in one group.
pub(super) const PENDING_MEMBERS_MAX: usize = 10_000;
/// The limit for one command's records.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// An upper bound of a record's size, excluding its strings.
pub(super) const RECORD_BYTES: usize = 64;

/// Whether `records` records with `text_bytes` of strings each fit in one batch.
pub(super) fn fits_in_one_batch(records: usize, text_bytes: usize) -> bool {
    records.saturating_mul(text_bytes.saturating_add(RECORD_BYTES)) <= BATCH_BYTES_MAX
}
