//! Shorthands for the tests of topics, messages and groups.

use client::Client;
use client::settings::ClientSettings;
use serde_json::Value;

use super::{TIMEOUT, WRITES, column, start};
use crate::support::http::Http;
use crate::support::server::Server;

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

impl Http {
    #[track_caller]
    pub(super) fn json(&self, path: &str) -> Value {
        self.get(path).json()
    }

    #[track_caller]
    pub(super) fn bytes(&self, path: &str) -> Vec<u8> {
        let response = self.get(path);
        assert_eq!(response.status, 200, "{}", response.text());
        response.body
    }

    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, body: &Value) -> Value {
        self.send(method, path, body).json()
    }

    #[track_caller]
    pub(super) fn fails(&self, method: &str, path: &str, body: &Value, status: u16, why: &str) {
        let response = self.send(method, path, body);
        let text = response.text();
        assert!(
            response.status == status && text.contains(why),
            "{method} {path}: {} {text}",
            response.status
        );
    }
}
