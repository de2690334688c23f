//! Carries requests and responses, and loses, delays, duplicates and reorders them.

use std::collections::BTreeMap;

use cluster::quorum::{Channel, Input, Request, Response, SendError, Token};
use protocol::messages::Message;

use super::disk::LISTENER;
use super::{Event, Reached, World};

#[derive(Default)]
pub(super) struct Network {
    calls: BTreeMap<u64, Call>,
    /// The directions in which nothing arrives, as senders and receivers.
    pub(super) blocked: Vec<(usize, usize)>,
    /// If set, one message in this many is lost, one delayed and one duplicated.
    pub(super) fault_odds: Option<u64>,
}

/// A request whose sender still waits.
struct Call {
    from: usize,
    process: u64,
    channel: Channel,
    /// Whether it is a request for a binding vote.
    is_vote: bool,
    /// The key of its timeout among the events.
    timeout: (u64, u64),
}

#[derive(Debug)]
pub(super) enum Packet {
    Request { call: u64, to: usize, request: Request },
    Result { call: u64, result: Result<Response, SendError> },
}

/// The releases of Apache Kafka whose message versions differ: 3.8, 3.9 and 4.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    BeforeDynamicVoters,
    BeforePreVote,
    Latest,
}

/// Encodes and decodes a request or a response in the versions of a release. `None` if they cannot express
/// it.
macro_rules! transcode {
    ($kind:ident, $message:expr, $release:expr) => {{
        let [vote, epoch, fetch, snapshot] = $release.versions();
        match $message {
            $kind::Vote(it) => transcode(&it, vote).map($kind::Vote),
            $kind::BeginQuorumEpoch(it) => transcode(&it, epoch).map($kind::BeginQuorumEpoch),
            $kind::EndQuorumEpoch(it) => transcode(&it, epoch).map($kind::EndQuorumEpoch),
            $kind::Fetch(it) => transcode(&it, fetch).map($kind::Fetch),
            $kind::FetchSnapshot(it) => transcode(&it, snapshot).map($kind::FetchSnapshot),
            $kind::AddRaftVoter(it) => transcode(&it, 0).map($kind::AddRaftVoter),
            $kind::RemoveRaftVoter(it) => transcode(&it, 0).map($kind::RemoveRaftVoter),
            $kind::UpdateRaftVoter(it) => transcode(&it, 0).map($kind::UpdateRaftVoter),
            $kind::DescribeQuorum(it) => transcode(&it, 2).map($kind::DescribeQuorum),
            $kind::ApiVersions(it) => transcode(&it, 4).map($kind::ApiVersions),
        }
    }};
}

impl Release {
    /// The versions of Vote, of BeginQuorumEpoch and EndQuorumEpoch, of Fetch and of FetchSnapshot.
    fn versions(self) -> [i16; 4] {
        match self {
            Self::BeforeDynamicVoters => [0, 0, 15, 0],
            Self::BeforePreVote => [1, 1, 17, 1],
            Self::Latest => [2, 1, 18, 1],
        }
    }

    fn transcode_response(self, response: Response) -> Response {
        let [_, others, fetch, _] = self.versions();
        let version = if matches!(response, Response::Fetch(_)) { fetch } else { others };
        transcode!(Response, response.for_version(version), self)
            .expect("a response fits its request's version")
    }
}

fn transcode<M: Message>(message: &M, version: i16) -> Option<M> {
    Some(M::from_bytes(&message.to_bytes(version).ok()?, version).expect("what was encoded can be decoded"))
}

impl World {
    pub(super) fn call(&mut self, from: usize, channel: Channel, request: Request, timeout_ms: u64) {
        let (call, process, to) =
            (self.next_serial(), self.process(from).serial, channel.address.port.into());
        let is_vote = matches!(&request, Request::Vote(it) if !it.topics[0].partitions[0].pre_vote);
        let request = match self.plan.release {
            Some(release) => transcode!(Request, request, release),
            None => Some(request),
        };
        let (delay_ms, error) =
            if request.is_some() { (timeout_ms, SendError::Failed) } else { (1, SendError::Unsupported) };
        let at_ms = self.process(from).busy_until_ms + delay_ms;
        self.schedule(at_ms, Event::Packet(Packet::Result { call, result: Err(error) }));
        self.network
            .calls
            .insert(call, Call { from, process, channel, is_vote, timeout: (at_ms, self.serial) });
        let Some(request) = request else { return self.coverage.count(Reached::PreVoteUnsupported) };
        if self.is_faulty(Reached::DuplicatedMessage) {
            self.transmit(from, to, Packet::Request { call, to, request: request.clone() });
        }
        self.transmit(from, to, Packet::Request { call, to, request });
    }

    pub(super) fn respond(&mut self, id: usize, token: Token, response: Response) {
        self.check_response(&response);
        let call = self.process(id).tokens.remove(&token).expect("a request has one response");
        if let Response::Vote(vote) = &response
            && let Some(Call { from, is_vote: true, .. }) =
                call.and_then(|call| self.network.calls.get(&call))
            && let Some(vote) = vote.topics.first().map(|it| &it.partitions[0]).filter(|it| it.vote_granted)
        {
            self.check_vote(id, vote.leader_epoch, *from as i32);
        }
        let response = match self.plan.release {
            Some(release) => release.transcode_response(response),
            None => response,
        };
        if let Some(call) = call {
            self.reply(id, call, Ok(response));
        }
    }

    /// Closes the connection of a call.
    pub(super) fn reset(&mut self, call: u64) {
        if let Some(Call { channel, .. }) = self.network.calls.get(&call) {
            self.reply(channel.address.port.into(), call, Err(SendError::Failed));
        }
    }

    fn reply(&mut self, id: usize, call: u64, result: Result<Response, SendError>) {
        if let Some(&Call { from, .. }) = self.network.calls.get(&call) {
            self.transmit(id, from, Packet::Result { call, result });
        }
    }

    fn transmit(&mut self, from: usize, to: usize, packet: Packet) {
        if self.network.blocked.contains(&(from, to)) || self.is_faulty(Reached::DroppedMessage) {
            return;
        }
        let delay_max_ms =
            if self.is_faulty(Reached::DelayedMessage) { 2 * self.plan.timeouts.fetch_ms } else { 4 };
        let sent_ms = self.nodes[from].process.as_ref().map_or(0, |it| it.busy_until_ms).max(self.now_ms);
        let at_ms = sent_ms + 1 + self.random.below(delay_max_ms);
        self.schedule(at_ms, Event::Packet(packet));
    }

    fn is_faulty(&mut self, fault: Reached) -> bool {
        let is_faulty = self.network.fault_odds.is_some_and(|odds| self.random.one_in(odds));
        if is_faulty {
            self.coverage.count(fault);
        }
        is_faulty
    }

    pub(super) fn deliver(&mut self, packet: Packet) {
        let id = match &packet {
            Packet::Request { to, .. } => *to,
            Packet::Result { call, .. } => match self.network.calls.get(call) {
                Some(call) => call.from,
                None => return,
            },
        };
        let process = self.nodes[id].process.as_ref().map(|it| (it.serial, it.busy_until_ms));
        match (packet, process) {
            (packet, Some((_, busy_until_ms))) if busy_until_ms > self.now_ms => {
                self.schedule(busy_until_ms, Event::Packet(packet));
            }
            (Packet::Request { call, request, .. }, Some(_)) => {
                self.submit(id, Some(call), |token| Input::Request {
                    token,
                    listener: LISTENER.into(),
                    request,
                });
            }
            (Packet::Request { call, .. }, None) => {
                if self.nodes[id].refuses {
                    self.reply(id, call, Err(SendError::Refused));
                }
            }
            (Packet::Result { call, result }, _) => {
                let call = self.network.calls.remove(&call).expect("the call was found above");
                self.events.remove(&call.timeout);
                if process.is_some_and(|(serial, _)| serial == call.process) {
                    self.step(id, Input::Response { channel: call.channel, result });
                }
            }
        }
    }
}
