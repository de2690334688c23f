//! One partition of a fetcher.

use cluster::replication::FollowerFetch;
use protocol::error_code::ErrorCode;
use protocol::fetch::FetchPartition;
use protocol::topic_key::TopicKey;
use storage::read_gate::Claim;

use super::{FetchMode, NOTHING_SENT, PartitionKey, Rejection, Route};
use crate::fetch::links::Links;
use crate::fetch::messages::{PartitionRead, Slot};
use crate::partition::read::{FetchedData, PartitionFetch};

#[derive(Debug)]
pub(super) struct CachedPartition {
    pub(super) key: PartitionKey,
    pub(super) requested: FetchPartition,
    /// In a pipelined session, the offset after the records that were sent in the requested leader epoch.
    pub(super) sent_offset: Option<i64>,
    /// The partition's position in the serving order.
    pub(super) order: u64,
    /// Rises whenever a full response that the broker has cut short has records of the partition.
    pub(super) turn: u64,
    /// What the partition's watch reads. `None` if the partition is new or rejected; it is then on the
    /// `changed` list.
    pub(super) read: Option<PartitionRead>,
    /// The latest result. It holds records only during a fetch.
    pub(super) result: FetchedData,
    pub(super) last_sent: [i64; 2],
    /// The topic id has resolved to a topic at some time in this session.
    pub(super) was_known: bool,
    pub(super) is_changed: bool,
    /// The offset in `read` is the one that the watch assumes. No command has told it of that, or of `order`.
    pub(super) is_advanced: bool,
}

impl CachedPartition {
    /// False for a free slot, whose key is outdated.
    #[inline]
    pub(super) fn reads(&self, topic: TopicKey<'_>, index: i32) -> bool {
        self.read.is_some() && self.key.partition == index && self.key.topic.key() == topic
    }

    pub(super) fn read_offset(&self) -> i64 {
        self.sent_offset.unwrap_or(i64::MIN).max(self.requested.fetch_offset)
    }

    /// Usually so when a consumer confirms the offset that its watch has assumed.
    #[inline]
    pub(super) fn is_read_as_requested(&self, mode: FetchMode) -> bool {
        let Some(read) = self.read.as_ref().filter(|_| mode.follower.is_none()) else { return false };
        let is_same = read.request.offset == self.read_offset()
            && read.request.leader_epoch == self.requested.current_leader_epoch.max(-1)
            && read.request.last_fetched_epoch == self.requested.last_fetched_epoch
            && read.bytes_max == usize::try_from(self.requested.max_bytes).ok();
        debug_assert!(!is_same || *read == self.to_read(route_of(read), mode, false));
        is_same
    }

    pub(super) fn to_read(&self, route: Route, mode: FetchMode, is_rejected: bool) -> PartitionRead {
        let FetchPartition { fetch_offset: offset, last_fetched_epoch, log_start_offset, .. } =
            self.requested;
        let fetched =
            |(replica_id, broker_epoch)| FollowerFetch { replica_id, broker_epoch, offset, log_start_offset };
        let request = PartitionFetch {
            offset: self.read_offset(),
            leader_epoch: self.requested.current_leader_epoch.max(-1),
            last_fetched_epoch,
            follower: mode.follower.map(fetched),
            is_throttled: false,
            may_defer: true,
            claim: Claim::INTERNAL,
            committed: mode.read_committed,
            nearer_replica: route.preferred_replica,
        };
        PartitionRead {
            id: route.id,
            core: route.core,
            request,
            bytes_max: usize::try_from(self.requested.max_bytes).ok().filter(|_| !is_rejected),
        }
    }

    #[inline]
    pub(super) fn set_read(&mut self, slot: Slot, read: Result<PartitionRead, Rejection>, links: &mut Links) {
        if self.read.as_ref() != read.as_ref().ok() {
            links.replace(slot, self.read, read.ok(), self.order);
            (self.read, self.is_advanced) = (read.ok(), false);
        }
        match read {
            Ok(_) => {}
            Err(Rejection::Hidden(error)) => {
                self.result = FetchedData { aborted: Some(Vec::new()), ..FetchedData::from_error(error) }
            }
            Err(Rejection::NotLeader) => {
                self.result = FetchedData::from_error(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
        }
    }

    pub(super) fn has_records(&self) -> bool {
        self.result.bytes > 0 || self.result.preferred_replica >= 0
    }

    /// Returns whether an incremental response must include this partition, and marks its state as sent.
    #[inline]
    pub(super) fn mark_sent(&mut self) -> bool {
        let (current, error) =
            ([self.result.high_watermark, self.result.log_start_offset], self.result.error);
        let must_include = self.result.bytes > 0
            || self.result.is_urgent()
            || (self.last_sent != current && !self.result.is_omitted());
        // An error is repeated until it clears, and then the recovery is reported too.
        self.last_sent = if error.is_err() { NOTHING_SENT } else { current };
        if error == ErrorCode::UNKNOWN_TOPIC_ID && self.was_known {
            // Kafka: within a session, the topic's name is still known.
            self.result.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        }
        self.was_known |= error != ErrorCode::UNKNOWN_TOPIC_ID;
        must_include
    }
}

pub(super) fn route_of(read: &PartitionRead) -> Route {
    Route { id: read.id, core: read.core, preferred_replica: read.request.nearer_replica }
}
