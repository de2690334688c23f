//! Probes of the share coordinator's APIs, which are only for brokers.

use protocol::messages::*;

use super::requests::{GROUP, Probe, probe};

/// A request for one partition of an unknown topic, so that no caller changes anything.
macro_rules! state_probe {
    ($request:ident, $response:ident) => {
        probe::<_, $response>(0, |_| {
            let mut request = $request { group_id: GROUP.to_owned(), topics: vec![Default::default()] };
            request.topics[0].partitions.push(Default::default());
            request
        })
    };
}

pub(super) fn probes() -> Vec<Probe> {
    vec![
        probe::<_, FindCoordinatorResponse>(6, |_| FindCoordinatorRequest {
            key_type: 2,
            coordinator_keys: vec![GROUP.to_owned()],
            ..Default::default()
        }),
        state_probe!(InitializeShareGroupStateRequest, InitializeShareGroupStateResponse),
        state_probe!(ReadShareGroupStateRequest, ReadShareGroupStateResponse),
        state_probe!(WriteShareGroupStateRequest, WriteShareGroupStateResponse),
        state_probe!(DeleteShareGroupStateRequest, DeleteShareGroupStateResponse),
        state_probe!(ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse),
    ]
}
