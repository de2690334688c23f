//! A Kafka client for the command line and for connections between nodes.

pub mod admin;
pub mod blocking;
pub mod error;
pub mod peer;
pub mod settings;
