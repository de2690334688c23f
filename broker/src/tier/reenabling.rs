//! Decides when a replica may rely on remote segments again, after its topic's tiering was disabled.
//!
//! Disabling also deletes the copies of records that are still local. A leader may be about to record that
//! when tiering is enabled again, and a replica that trusted those copies would delete the last ones.

use reactor::host;
use tiering::metadata::Event;
use tiering::segment::SegmentState;

use super::metadata::{self, MetadataError, TierMetadata};
use crate::partition::Partition;
use crate::placement::PartitionId;

/// A leader confirms the topic's config, and then tries to record a deletion for half of this time.
const DELAY_NS: u64 = 2 * metadata::TIMEOUT_NS;

/// Clears [`Partition::reenabled_ns`] if this broker now sees every deletion that was decided before then.
pub(super) async fn settle(
    metadata: &TierMetadata,
    id: PartitionId,
    partition: &Partition,
) -> Result<(), MetadataError> {
    let Some(since_ns) = partition.reenabled_ns.get() else { return Ok(()) };
    let remote = metadata.catch_up(id).await?;
    if !remote.is_empty() {
        let newest = remote.segments().rfind(|it| it.state == SegmentState::CopyFinished);
        let Some(segment) = newest.filter(|_| host().now_ns() >= since_ns + DELAY_NS) else { return Ok(()) };
        // A read would miss a deletion that is appended but not yet committed. This event changes nothing.
        let barrier = Event::update(segment, segment.state, segment.broker_id, segment.event_ms);
        metadata.append(&partition.remote_id(), vec![barrier]).await?;
    }
    partition.reenabled_ns.update(|latest| latest.filter(|ns| *ns != since_ns));
    Ok(())
}
