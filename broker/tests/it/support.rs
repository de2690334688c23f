//! Code that several test modules share.

pub(crate) mod commands;
#[path = "../../tuning/src/system/fixture.rs"]
pub(crate) mod fixture;
pub(crate) mod healthy_client;
pub(crate) mod http;
pub(crate) mod kill_schedule;
pub(crate) mod librdkafka;
pub(crate) mod polling;
pub(crate) mod ports;
pub(crate) mod server;
pub(crate) mod share_consumer;
pub(crate) mod test_records;
