//! Code that several test modules share.

pub(crate) mod commands;
pub(crate) mod healthy_client;
pub(crate) mod librdkafka;
pub(crate) mod random;
pub(crate) mod server;
pub(crate) mod started;
pub(crate) mod test_records;
