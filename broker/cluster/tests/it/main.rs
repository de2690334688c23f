//! Integration tests of `cluster`, built as one test binary.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests read and write their scripts")]

mod balance_plan;
mod groups;
mod groups_log;
mod leadership;
mod metadata_log;
mod properties;
mod scripts;
mod share_groups;
mod support;
mod transactions;
