//! Kafka's wire protocol as plain values: no I/O, no async, no clock.
//!
//! Start with `frame::RequestHead`, which identifies a frame's content; `messages`, with one generated
//! `messages::Message` type per message; `primitives::{Reader, Writer}`, which decode and encode them; and
//! `records::batch::BatchView`, the record format on the wire and on disk. `produce` and `fetch` are
//! hand-written codecs for those two APIs, for brokers. `api_key` and `error_code` are Kafka's tables.

pub mod api_key;
pub mod backoff;
pub mod crc32c;
pub mod error_code;
pub mod fetch;
pub mod frame;
pub mod leader_hint;
pub mod node;
pub mod partitioner;
pub mod produce;
pub mod records;
pub mod throttle_time;
pub mod topic_key;

pub use messages;
pub use wire::{ids, primitives};
