//! The requests in flight, at most one per channel, and the backoff of each channel.

use std::collections::BTreeMap;

use protocol::messages::voters_record::Voter;

use super::{Channel, Effect, Lane, Quorum, Request, Token, voters};

#[derive(Debug, Default)]
pub(super) struct Links {
    in_flight: BTreeMap<Channel, Sent>,
    ready_ms: BTreeMap<Channel, u64>,
    /// When to query the next node for the leader, and how many have been queried.
    pub(super) discovery_ms: u64,
    pub(super) discoveries: usize,
}

#[derive(Debug)]
pub(super) struct Sent {
    pub(super) purpose: Purpose,
    pub(super) generation: u64,
    pub(super) at_ms: u64,
}

/// Why a request was sent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Vote(i32),
    /// Announces an epoch. Nothing waits for the response.
    Announcement,
    End(i32),
    /// A Fetch that only looks for the leader.
    Discovery,
    /// A follower's Fetch or FetchSnapshot.
    Fetch,
    /// The ApiVersions for the AddRaftVoter request with this token.
    Probe(Token),
    /// A follower's request to be added, removed or updated.
    Membership,
}

impl Links {
    pub(super) fn complete(&mut self, channel: &Channel) -> Option<Sent> {
        self.in_flight.remove(channel)
    }
}

impl Quorum {
    /// Whether a request can be sent now. If not, a step follows when it can.
    pub(super) fn is_ready(&mut self, channel: &Channel) -> bool {
        let ready_ms = self.links.ready_ms.get(channel).copied();
        !self.links.in_flight.contains_key(channel) && self.is_due(ready_ms.unwrap_or(0))
    }

    /// The election channel to another voter, if it is ready.
    pub(super) fn ready_channel(&mut self, voter: &Voter) -> Option<Channel> {
        let address = voters::address(voters::endpoint(&voter.endpoints, &self.settings.listener)?);
        let channel = Channel { address, lane: Lane::Election };
        (voter.voter_id != self.local.voter_id && self.is_ready(&channel)).then_some(channel)
    }

    pub(super) fn send(&mut self, channel: Channel, purpose: Purpose, request: Request) {
        let wait_ms = if let Request::Fetch(fetch) = &request { fetch.max_wait_ms as u64 } else { 0 };
        let sent = Sent { purpose, generation: self.generation, at_ms: self.now.monotonic_ms };
        assert!(self.links.in_flight.insert(channel.clone(), sent).is_none(), "the channel was ready");
        self.emit(Effect::Send { channel, request, timeout_ms: self.settings.timeouts.request_ms + wait_ms });
    }

    pub(super) fn back_off(&mut self, channel: &Channel, delay_ms: u64) {
        let (now_ms, ready_ms) = (self.now.monotonic_ms, self.after(delay_ms.max(1)));
        self.links.ready_ms.retain(|_, ready_ms| *ready_ms > now_ms);
        self.links.ready_ms.insert(channel.clone(), ready_ms);
    }
}
