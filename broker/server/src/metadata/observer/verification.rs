//! Checks a controller before a broker fetches from it: its log must have the broker's history, and it must
//! not take the broker for a voter.

use client::admin::cluster::describe_quorum_request;
use client::peer::Peer;
use cluster::quorum::{RecentBatches, ReplicaKey};
use protocol::messages::DescribeQuorumResponse;
use protocol::messages::fetch_response::PartitionData;

use super::{FETCH_TIMEOUT, FetchError};
use crate::metadata::quorum_state::RECOVERY_EPOCH_GAP_MIN;

/// `response` is the leader's to a fetch of [`RecentBatches::sample`].
pub(super) fn check_history(recent: &RecentBatches, response: &PartitionData) -> Result<(), FetchError> {
    let Err(why) = recent.compare(response) else { return Ok(()) };
    // Only `recover-quorum` skips that many epochs, and with it an operator has chosen that history.
    let is_rebuilt =
        |epoch: i32| response.current_leader.leader_epoch >= epoch.saturating_add(RECOVERY_EPOCH_GAP_MIN);
    match recent.last_committed() {
        Some(batch) if !is_rebuilt(batch.epoch) => Err(FetchError::OtherHistory(why)),
        _ => Err(FetchError::Diverged(why)),
    }
}

/// A broker's fetches would count as that voter's acknowledgements. A broker that may not describe the quorum
/// passes.
pub(super) async fn check_not_voter(leader: &mut Peer, local: ReplicaKey) -> Result<(), FetchError> {
    let response: DescribeQuorumResponse = leader.send(&describe_quorum_request(), FETCH_TIMEOUT).await?;
    let voters = response.topics.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.current_voters);
    match voters
        .map(|it| ReplicaKey { id: it.replica_id, directory_id: it.replica_directory_id })
        .find(|it| it.names(local))
    {
        Some(voter) => Err(FetchError::IsVoter(voter.id)),
        None => Ok(()),
    }
}
