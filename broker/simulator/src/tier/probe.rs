//! Writes to the first partition of [`TOPIC`], and watches its copies. No other client may be running.

use super::configure_until_ok;
use super::invariants::{check_no_conflict, eventually};
use super::objects::StoredSegment;
use crate::bucket::Bucket;
use crate::client::Client;
use crate::clients::{Clients, TOPIC, retry_until_ok};
use crate::consumer::list_offset;
use crate::leader_client::{ACKS_ALL, LeaderClient};
use crate::world::World;

#[derive(Clone, Copy)]
pub(crate) struct Probe<'a> {
    pub(crate) world: &'a World,
    pub(crate) clients: &'a Clients,
    pub(crate) bucket: &'a Bucket,
}

/// The special timestamp of ListOffsets for the last copied record.
const LATEST_TIERED: i64 = -5;
const LIST_OFFSETS: i16 = 9;

impl Probe<'_> {
    /// Writes a record, and returns its offset.
    pub(crate) fn write(self, number: i64) -> i64 {
        let mut client = LeaderClient::new(self.clients.brokers.clone(), TOPIC);
        let records = [(None, Some(number.to_be_bytes().to_vec()))];
        self.clients.wait_for("an acknowledgement", async move {
            loop {
                if let Some(offset) = client.produce(&records, ACKS_ALL).await {
                    return offset;
                }
            }
        })
    }

    pub(crate) fn await_copy(self, offset: i64) {
        eventually(self.world, || {
            check_no_conflict(self.bucket);
            let copied = self.last_copied_offset();
            (copied < offset).then(|| format!("{TOPIC}-0 is copied up to {copied}, not up to {offset}"))
        });
    }

    /// The size of the partition's segments in the bucket, without their indexes.
    pub(crate) fn stored_bytes(self) -> usize {
        let segments = StoredSegment::all(&self.bucket.objects);
        segments.values().filter(|it| it.is_of(TOPIC, 0)).map(|it| it.log.len()).sum()
    }

    pub(crate) fn configure(self, settings: &'static [(&str, &str)]) {
        let change = configure_until_ok(self.clients.brokers[0], TOPIC, settings);
        self.clients.wait_for("a change of configs", change);
    }

    fn last_copied_offset(self) -> i64 {
        let brokers = self.clients.brokers.clone();
        let attempt = async move || {
            let mut client = Client::connect_to_leader(&brokers, (TOPIC, 0), &mut 0, "probe").await?;
            list_offset(&mut client, LIST_OFFSETS, (TOPIC, 0), LATEST_TIERED).await
        };
        self.clients.wait_for("the last tiered offset", retry_until_ok(attempt))
    }
}
