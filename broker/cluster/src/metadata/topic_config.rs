//! A topic's effective configuration.

pub use settings::topic_settings::{CompressionType, TimestampType, TopicConfig};
