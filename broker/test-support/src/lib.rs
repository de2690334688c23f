//! Code that the tests of several crates share.
#![allow(clippy::disallowed_methods, reason = "tests use real files and sockets")]

pub mod allocations;
pub mod archive;
pub mod generated_docs;
pub mod isolation;
pub mod machine;
pub mod metrics_page;
pub mod polling;
pub mod prerequisites;
pub mod random;
pub mod seeds;
pub mod test_dir;
pub mod wire;
