//! Decides whether a connection waits in the [client queue](crate::client_queue).

use protocol::api_key::ApiKey;

use crate::client_queue::Position;
use crate::connections::Caller;
use crate::shard::Shard;

/// Enough for any login and the first request.
const LOGIN_TURNS: u8 = 24;
/// Enough to write a response and read the next request. A client that trickles its request runs out.
const STEP_TURNS: u8 = 4;

/// What a replica fetcher sends.
const FOLLOWER_APIS: [ApiKey; 6] = [
    ApiKey::Fetch,
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::ListOffsets,
    ApiKey::OffsetForLeaderEpoch,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// For as long as the connection stays on its core.
    Client,
    /// On a listener for nodes. It uses the clients' time, but at first from the front of their queue, so that
    /// a node's login does not wait for all clients at every step.
    Unproven {
        front_turns: u8,
    },
    /// Has waited at the back for the first request of its SASL exchange. The few others go ahead of clients,
    /// so that a saturated core finishes logins before it begins more.
    LoggingIn {
        turns: u8,
        is_client: bool,
    },
    Node,
}

impl Standing {
    pub(super) fn of_new(shard: &Shard, caller: &Caller) -> Self {
        let config = &shard.context.config;
        let is_inter_broker =
            |name: &str| config.membership.as_ref().is_some_and(|it| it.inter_broker_listener == name);
        if caller.controller.is_some() {
            Self::Unproven { front_turns: LOGIN_TURNS }
        } else if is_inter_broker(&caller.listener) {
            let mut brokers = config.listeners.iter().filter(|it| !it.is_controller && it.core.is_none());
            let is_shared = brokers.all(|it| is_inter_broker(&it.name));
            Self::Unproven { front_turns: if is_shared { 0 } else { LOGIN_TURNS } }
        } else {
            Self::Client
        }
    }

    /// `None` if the connection does not wait.
    pub(super) fn position(self) -> Option<Position> {
        match self {
            Self::Node => None,
            Self::Unproven { front_turns: 1.. } => Some(Position::Front),
            Self::LoggingIn { turns: 1.., .. } => Some(Position::Middle),
            Self::Unproven { .. } | Self::LoggingIn { .. } | Self::Client => Some(Position::Back),
        }
    }

    pub(super) fn after_turn(self) -> Self {
        match self {
            Self::Unproven { front_turns } => Self::Unproven { front_turns: front_turns.saturating_sub(1) },
            Self::LoggingIn { turns, is_client } => {
                Self::LoggingIn { turns: turns.saturating_sub(1), is_client }
            }
            known => known,
        }
    }

    #[inline]
    pub(super) fn after_request(self, shard: &Shard, caller: &Caller, api: i16) -> Self {
        let is_established = caller.identity.borrow().authentication.is_established();
        if self == Self::Client && is_established && caller.controller.is_none() {
            return self;
        }
        let next = self.without_login().classify(shard, caller, api);
        if is_established { next } else { next.with_login() }
    }

    fn with_login(self) -> Self {
        match self.position() {
            Some(Position::Back) => Self::LoggingIn { turns: STEP_TURNS, is_client: self == Self::Client },
            _ => self,
        }
    }

    fn without_login(self) -> Self {
        match self {
            Self::LoggingIn { is_client: true, .. } => Self::Client,
            Self::LoggingIn { .. } => Self::Unproven { front_turns: 0 },
            other => other,
        }
    }

    fn classify(self, shard: &Shard, caller: &Caller, api: i16) -> Self {
        match caller.controller {
            Some(_) => self.with_proof(shard.auth.may_act_as_node(caller)),
            None if api == ApiKey::PeerHealth.as_i16() && self != Self::Client => {
                self.with_proof(shard.auth.may_act_as_node(caller))
            }
            None => self.after_broker_request(api, caller.fetch_state.is_follower()),
        }
    }

    /// Without an authorizer anybody can pass for a follower, but gains nothing for other requests.
    fn after_broker_request(self, api: i16, is_follower: bool) -> Self {
        if self == Self::Client || !FOLLOWER_APIS.iter().any(|it| it.as_i16() == api) {
            return Self::Client;
        }
        self.with_proof(is_follower && api == ApiKey::Fetch.as_i16())
    }

    fn with_proof(self, is_node: bool) -> Self {
        match self {
            _ if is_node => Self::Node,
            Self::Node => Self::Unproven { front_turns: 0 },
            unproven => unproven,
        }
    }
}

#[cfg(test)]
mod tests {
    use ApiKey::{ApiVersions, Fetch, ListOffsets, Produce};

    use super::*;

    #[test]
    fn a_login_in_progress_has_a_few_turns_between_nodes_and_clients() {
        for start in [Standing::Client, Standing::Unproven { front_turns: 0 }] {
            assert_eq!(start.with_login().position(), Some(Position::Middle));
            let trickling = (0..STEP_TURNS).fold(start.with_login(), |it, _| it.after_turn());
            assert_eq!((trickling.position(), trickling.without_login()), (Some(Position::Back), start));
        }
        assert_eq!(Standing::Unproven { front_turns: 1 }.with_login().position(), Some(Position::Front));
    }

    #[test]
    fn only_a_connection_that_does_nothing_but_follow_skips_the_queue() {
        let position = |start: Standing, requests: &[(ApiKey, bool)]| {
            let next = |it: Standing, (api, is_follower): &(ApiKey, bool)| {
                it.after_turn().after_broker_request(api.as_i16(), *is_follower)
            };
            requests.iter().fold(start, next).position()
        };
        let (new, back) = (Standing::Unproven { front_turns: 3 }, Some(Position::Back));
        assert_eq!(position(new, &[(ApiVersions, false)]), Some(Position::Front));
        assert_eq!(position(new, &[(ApiVersions, false); 3]), back);
        assert_eq!(position(new, &[(ApiVersions, false), (Fetch, true)]), None);
        assert_eq!(position(new, &[(Fetch, true), (Fetch, false)]), back);
        assert_eq!(position(new, &[(Fetch, true), (ListOffsets, true)]), back);
        assert_eq!(position(new, &[(Fetch, true), (Produce, true), (Fetch, true)]), back);
        assert_eq!(position(Standing::Client, &[(Fetch, true)]), back);
    }
}
