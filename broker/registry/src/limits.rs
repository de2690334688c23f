//! The registry's limits. Those of a single schema are in [`schema::limits`].

pub const BODY_BYTES_MAX: usize = 4 << 20;
/// The key and the value of one record.
pub(crate) const RECORD_BYTES_MAX: usize = 4 << 20;
/// All records of one decision, which are written as one batch.
pub(crate) const DECISION_BYTES_MAX: usize = 7 << 20;
pub(crate) const TARGET_BYTES_MAX: usize = 16 << 10;
pub(crate) const SUBJECT_BYTES_MAX: usize = 1024;
/// The size and the length of one page of `/schemas`.
pub(crate) const PAGE_BYTES_MAX: usize = 32 << 20;
pub(crate) const PAGE_SCHEMAS_MAX: usize = 1000;
pub(crate) const INCOMPATIBILITIES_MAX: usize = 100;
/// The memory of the parsed schemas that are kept for compatibility checks and for the parameter `format`.
pub const CACHE_BYTES_MAX: usize = 128 << 20;
