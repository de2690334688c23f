//! `follower.replication.throttled.*`: copies that are made anew or moved take no more than an operator lets them. Those in sync are never held up.

use std::cell::Cell;

use cluster::metadata::{Image, ResourceKind};
use reactor::host;

use crate::shard::{PartitionId, Shard};

const RATE: &str = "follower.replication.throttled.rate";
const REPLICAS: &str = "follower.replication.throttled.replicas";

/// What this core has taken beyond its rate.
#[derive(Default)]
pub(super) struct Throttle {
    ahead_bytes: Cell<f64>,
    since_ns: Cell<u64>,
}

impl Throttle {
    /// Whether more may come now, at so many bytes a second.
    fn is_open(&self, rate: f64) -> bool {
        let now_ns = host().now_ns();
        let passed_s = (now_ns - self.since_ns.replace(now_ns).min(now_ns)) as f64 / 1e9;
        self.ahead_bytes.set((self.ahead_bytes.get() - rate * passed_s).max(0.0));
        self.ahead_bytes.get() <= 0.0
    }

    pub(super) fn take(&self, bytes: usize) {
        self.ahead_bytes.set(self.ahead_bytes.get() + bytes as f64);
    }
}

impl Shard {
    /// Whether a copy has to wait for its next records.
    pub(super) fn is_held_up(&self, id: PartitionId) -> bool {
        let image = self.image.borrow();
        match self.rate(&image) {
            Some(rate) if self.is_throttled(&image, id) => !self.following.throttle.is_open(rate),
            _ => false,
        }
    }

    /// What came for a copy counts if that is held back.
    pub(super) fn count_throttled(&self, id: PartitionId, bytes: usize) {
        let image = self.image.borrow();
        if bytes > 0 && self.rate(&image).is_some() && self.is_throttled(&image, id) {
            self.following.throttle.take(bytes);
        }
    }

    /// This core's share of the broker's.
    fn rate(&self, image: &Image) -> Option<f64> {
        let node_id = self.config.node_id.to_string();
        let own = image.configs.of(ResourceKind::Broker, &node_id).and_then(|set| set.get(RATE));
        let all = || image.configs.of(ResourceKind::Broker, "").and_then(|set| set.get(RATE));
        let rate = own.or_else(all)?.trim().parse::<f64>().ok()?;
        Some(rate / self.cores as f64)
    }

    fn is_throttled(&self, image: &Image, id: PartitionId) -> bool {
        let node_id = self.config.node_id;
        let Some(topic) = image.topics.by_id(id.topic) else { return false };
        let is_in_sync = topic.partition(id.index).is_some_and(|it| it.isr.contains(&node_id));
        let replicas = image.configs.of(ResourceKind::Topic, &topic.name).and_then(|set| set.get(REPLICAS));
        let this = format!("{}:{node_id}", id.index);
        let names = |text: &str| text.split(',').any(|one| one.trim() == "*" || one.trim() == this);
        !is_in_sync && replicas.is_some_and(names)
    }
}
