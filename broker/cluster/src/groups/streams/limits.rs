//! Limits that bound the work of one heartbeat and the size of a streams group's records.

/// The partitions that a topology reads, and so also its tasks.
pub(super) const TASKS_MAX: usize = 100_000;
/// The subtopologies, topics, topic configs and copartition entries of a topology.
pub(super) const TOPOLOGY_ITEMS_MAX: usize = 100_000;
/// The total length of a topology's strings.
pub(super) const TOPOLOGY_BYTES_MAX: usize = 4 << 20;
/// An id is repeated in the records of every member. Kafka Streams uses decimal numbers.
pub(super) const SUBTOPOLOGY_ID_BYTES_MAX: usize = 64;
/// Kafka Streams allows five.
pub(super) const CLIENT_TAGS_MAX: usize = 64;
