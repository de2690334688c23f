//! Code that several test modules share.

pub(crate) mod commands;
pub(crate) mod healthy_client;
pub(crate) mod kill_schedule;
pub(crate) mod librdkafka;
pub(crate) mod polling;
pub(crate) mod ports;
pub(crate) mod server;
pub(crate) mod test_records;
