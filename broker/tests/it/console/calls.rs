//! Shorthands for the tests of topics, messages and groups.

use serde_json::Value;
use test_broker::http::Http;
use test_broker::server::Server;

use super::{WRITES, column, start};

pub(super) fn writable(name: &str, settings: &[&str]) -> (Server, Http) {
    start(name, &[settings, &[WRITES, "group.initial.rebalance.delay.ms=0"]].concat())
}

/// One field of each item of a page.
pub(super) fn items(page: &Value, field: &str) -> Value {
    column(&page["items"], field)
}
