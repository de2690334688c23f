//! Integration tests of `protocol`, built as one test binary.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests read files of the source tree")]

mod activity;
mod batches;
mod golden;
mod hostile;
mod hot_path;
mod produced;
mod record_mutations;
mod versions;

use test_support::allocations::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;
