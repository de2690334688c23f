//! A consumer in a share group (KIP-932), which locks records and acknowledges them one by one.
//!
//! `member`, `session` and `locks` make the decisions, without I/O or a clock. [`ShareConsumer`] drives them
//! on a blocking client.

mod acquired;
mod consumer;
mod locks;
mod member;
mod session;

pub use acquired::{Acquired, Delivery};
pub use consumer::{ShareConsumer, ShareRound};
pub use locks::{AcknowledgeType, PartitionId};
