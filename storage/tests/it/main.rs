//! Integration tests of `storage`, built as one test binary.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests read files of the source tree")]

mod append_read;
mod arbitrary_bytes;
mod checkpoints;
mod commit_log;
mod compaction;
mod crash_recovery;
mod faults;
mod index_files;
mod kafka_directories;
mod kafka_files;
mod lookups;
mod random_compaction;
mod random_operations;
mod read_costs;
mod repair;
mod retention;
mod stored_catalogue;
mod support;
mod tiering;
mod torn_tail;
mod truncation;
mod write_cache;
