//! The requests in flight, at most one per channel, the backoff of each channel, and which addresses work.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error_code::ErrorCode;
use protocol::messages::voters_record::Voter;

use super::{
    Address, Channel, Effect, Lane, Quorum, Request, Response, SendError, State, Token, message, voters,
};

#[derive(Debug, Default)]
pub(super) struct Links {
    in_flight: BTreeMap<Channel, Sent>,
    ready_ms: BTreeMap<Channel, u64>,
    /// When to query the next node for the leader, and how many have been queried.
    pub(super) discovery_ms: u64,
    pub(super) discoveries: usize,
    /// The voters that were not at their recorded addresses when they were last tried there.
    missing: BTreeSet<i32>,
    /// The addresses at which another node responded in place of a voter, and in which generation.
    mismatches: BTreeMap<(i32, Address), u64>,
    own_address: OwnAddress,
}

/// The probes of this node's advertised address.
#[derive(Debug, Default)]
struct OwnAddress {
    is_reached: bool,
    failures: u64,
}

const PROBE_INTERVAL_MS: u64 = 100;
/// The listener opens a moment after the quorum has started.
const SILENT_FAILURES_MAX: u64 = 20;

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
    /// Announces a later epoch to a leader. Nothing waits for the response.
    Announcement,
    /// BeginQuorumEpoch, which also shows whether the voter is at that address.
    Begin(i32),
    OwnAddress,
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
        let channel = Channel { address: self.address_of(voter)?, lane: Lane::Election };
        (voter.voter_id != self.local.voter_id && self.is_ready(&channel)).then_some(channel)
    }

    /// Likewise, but a missing voter is also looked for at the bootstrap servers. That is safe for a request
    /// that names its receiver's directory.
    pub(super) fn ready_channels(&mut self, voter: &Voter) -> Vec<Channel> {
        let mut channels: Vec<Channel> = self.ready_channel(voter).into_iter().collect();
        if !self.links.missing.contains(&voter.voter_id) || voter.voter_directory_id.is_zero() {
            return channels;
        }
        let (known, own) = (self.voter_addresses(), self.advertised_address());
        for address in self.settings.bootstrap.clone() {
            let mismatch = self.links.mismatches.get(&(voter.voter_id, address.clone()));
            let is_plausible = !known.contains(&address) && Some(&address) != own.as_ref();
            let channel = Channel { address, lane: Lane::Election };
            if is_plausible
                && mismatch != Some(&self.generation)
                && !channels.contains(&channel)
                && self.is_ready(&channel)
            {
                channels.push(channel);
            }
        }
        channels
    }

    pub(super) fn address_of(&self, voter: &Voter) -> Option<Address> {
        voters::endpoint(&voter.endpoints, &self.settings.listener).map(voters::address)
    }

    pub(super) fn voter_addresses(&self) -> Vec<Address> {
        self.voters().iter().filter_map(|voter| self.address_of(voter)).collect()
    }

    pub(super) fn record_reachability(
        &mut self,
        id: i32,
        address: &Address,
        result: &Result<Response, SendError>,
    ) {
        let is_other_node = result.as_ref().is_ok_and(|it| it.error() == ErrorCode::INVALID_VOTER_KEY);
        let is_reached = !is_other_node && !matches!(result, Err(SendError::Refused | SendError::Failed));
        if self.voter_set().get(id).and_then(|voter| self.address_of(voter)).as_ref() == Some(address) {
            if is_reached {
                self.links.missing.remove(&id)
            } else {
                self.links.missing.insert(id)
            };
        } else if is_other_node {
            self.links.mismatches.insert((id, address.clone()), self.generation);
        }
        if let State::Leader(leader) = &mut self.state {
            leader.reachability.insert((id, address.clone()), is_reached);
        }
    }

    fn advertised_address(&self) -> Option<Address> {
        let own = self
            .settings
            .endpoints
            .iter()
            .find(|it| it.listener.eq_ignore_ascii_case(&self.settings.listener));
        own.map(|it| Address { host: it.host.clone(), port: it.port })
    }

    /// The address that the voters have for this node, if the advertised one differs and is not proven. A
    /// sole voter has nobody to lose, and may have no listener.
    fn address_to_keep(&self) -> Option<Address> {
        if self.links.own_address.is_reached || self.voters().len() < 2 || !self.is_voter() {
            return None;
        }
        let recorded = self.address_of(self.voter_set().get(self.local.voter_id)?)?;
        (recorded != self.advertised_address()?).then_some(recorded)
    }

    /// Only an address that works is given to other nodes, which would store it.
    pub(super) fn choose_own_address(&mut self) {
        if let Some(address) = self.address_to_keep().or_else(|| self.advertised_address()) {
            voters::set_address(&mut self.local, &self.settings.listener, address);
        }
    }

    /// A static quorum keeps the configured addresses.
    pub(super) fn probe_own_address(&mut self) {
        let is_due = self.kraft_version() > 0 && self.address_to_keep().is_some();
        let Some(address) = is_due.then(|| self.advertised_address()).flatten() else { return };
        let channel = Channel { address, lane: Lane::Membership };
        if self.is_ready(&channel) {
            self.send(channel, Purpose::OwnAddress, message::probe());
        }
    }

    pub(super) fn record_own_address(&mut self, address: &Address, is_reached: bool) {
        let own = &mut self.links.own_address;
        (own.is_reached, own.failures) = (is_reached, own.failures + u64::from(!is_reached));
        if is_reached {
            return;
        }
        let is_lasting = own.failures > SILENT_FAILURES_MAX;
        let channel = Channel { address: address.clone(), lane: Lane::Membership };
        self.back_off(&channel, if is_lasting { 10 * PROBE_INTERVAL_MS } else { PROBE_INTERVAL_MS });
        if is_lasting && let Some(kept) = self.address_to_keep() {
            self.warn(format!(
                "this controller cannot reach itself at its advertised address {address}, so the voters keep \
                 {kept}; check `advertised.listeners`"
            ));
        }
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
