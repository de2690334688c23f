//! What Kafka's messages are made of. Use it through `protocol`, which re-exports both modules.

pub mod ids;
pub mod primitives;
