//! Shorthands for the tests of topics, messages and groups.

use client::Client;
use client::settings::ClientSettings;
use serde_json::Value;
use test_broker::http::Http;
use test_broker::server::Server;

use super::{TIMEOUT, WRITES, column, start};

pub(super) fn writable(name: &str, settings: &[&str]) -> (Server, Http) {
    start(name, &[settings, &[WRITES, "group.initial.rebalance.delay.ms=0"]].concat())
}

/// A client for the true values.
pub(crate) fn client(broker: &Server) -> Client {
    let mut client = Client::connect(&[broker.bootstrap()], TIMEOUT, ClientSettings::default()).unwrap();
    client.refresh_brokers().unwrap();
    client
}

/// One field of each item of a page.
pub(super) fn items(page: &Value, field: &str) -> Value {
    column(&page["items"], field)
}
