//! The on-disk log of one partition: segments, indexes, recovery and producer state. This crate knows nothing
//! of requests, leaders or clocks; the caller supplies the time and schedules the work. All file access goes
//! through [`disk::Disk`], which the reactor implements for real disks and [`disk::memory`] for tests.

mod batch_info;
pub mod buffer;
pub mod bulk;
pub mod cache;
pub mod catalogue;
pub mod charge;
pub mod checkpoint;
pub mod commit_log;
pub mod compaction;
mod config;
pub mod copy;
pub mod data_dir;
pub mod disk;
pub mod error;
mod flushed;
pub mod format;
pub mod group_commit;
pub mod leader_epochs;
pub mod lease;
pub mod log;
mod log_identity;
pub mod partition_dir;
pub mod producers;
pub mod read_gate;
pub mod recovery;
pub mod repair;
pub mod retention;
pub mod segment;
mod snapshot_file;
mod span;
mod syncer;
pub mod verify;
pub mod wait;

pub use error::Error;
