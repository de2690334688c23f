//! A connection's SASL authentication state, and which requests each state allows.

use std::mem;
use std::num::NonZeroU64;

use protocol::api_key::ApiKey;

use super::exchange::Exchange;
use super::mechanism::Mechanism;
use super::step::Authenticated;

#[derive(Clone, Debug, Default)]
pub enum AuthState {
    /// The listener does not use SASL.
    #[default]
    NotRequired,
    /// The client has to send SaslHandshake. Kafka: one ApiVersions request may precede it.
    Expected {
        has_sent_api_versions: bool,
    },
    InProgress(Box<Attempt>),
    Done(Session),
    /// Authentication has failed; no further request is served.
    Failed,
}

/// A SASL exchange in progress.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub mechanism: Mechanism,
    pub exchange: Exchange,
    /// Whether tokens are sent as raw frames instead of SaslAuthenticate requests.
    pub uses_raw_tokens: bool,
    /// When the exchange started, if it is a re-authentication.
    pub reauth_started_ns: Option<u64>,
}

/// An authenticated session. It lasts as long as the connection, so it is kept small.
#[derive(Clone, Copy, Debug)]
pub struct Session {
    mechanism: Mechanism,
    expires_ns: Option<NonZeroU64>,
    /// When the last re-authentication started.
    reauth_started_ns: Option<NonZeroU64>,
}

/// The outcome of a SaslHandshake request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeOutcome {
    Accepted,
    /// The mechanism is not enabled on the listener. The connection is closed.
    Unsupported,
    /// A handshake is not allowed now. The state is unchanged.
    IllegalState,
    /// The handshake interrupts an exchange. The connection is closed.
    Interrupted,
}

/// Kafka: the minimum time between re-authentications.
const REAUTH_INTERVAL_MIN_NS: u64 = 1_000_000_000;

impl AuthState {
    /// The initial state on a SASL listener.
    pub fn expected() -> Self {
        Self::Expected { has_sent_api_versions: false }
    }

    /// Whether the next frame is a raw SASL token instead of a request.
    pub fn uses_raw_tokens(&self) -> bool {
        matches!(self, Self::InProgress(attempt) if attempt.uses_raw_tokens)
    }

    /// Whether the client's identity is established: it has authenticated, or does not need to.
    pub fn is_established(&self) -> bool {
        matches!(self, Self::NotRequired | Self::Done(_))
    }

    /// Since when authentication has been outstanding, if it is.
    pub fn pending_since_ns(&self, opened_ns: u64) -> Option<u64> {
        match self {
            Self::Expected { .. } => Some(opened_ns),
            Self::InProgress(attempt) => Some(attempt.reauth_started_ns.unwrap_or(opened_ns)),
            Self::NotRequired | Self::Done(_) | Self::Failed => None,
        }
    }

    /// Whether the client needs no authentication, or has a session that has not expired.
    fn is_authenticated(&self, now_ns: impl FnOnce() -> u64) -> bool {
        match self {
            Self::NotRequired | Self::Done(Session { expires_ns: None, .. }) => true,
            Self::Done(Session { expires_ns: Some(expires_ns), .. }) => now_ns() <= expires_ns.get(),
            Self::Expected { .. } | Self::InProgress(_) | Self::Failed => false,
        }
    }

    /// Whether a request with this API key is allowed now. If not, the state becomes `Failed`.
    pub fn admits(&mut self, key: ApiKey, now_ns: impl Fn() -> u64) -> bool {
        let is_admitted = match self {
            Self::Expected { has_sent_api_versions } if key == ApiKey::ApiVersions => {
                !mem::replace(has_sent_api_versions, true)
            }
            Self::Expected { .. } => key == ApiKey::SaslHandshake,
            Self::InProgress(_) => matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate),
            Self::Done(session)
                if key == ApiKey::SaslHandshake && !session.has_just_reauthenticated(now_ns()) =>
            {
                true
            }
            _ => self.is_authenticated(now_ns),
        };
        if !is_admitted {
            *self = Self::Failed;
        }
        is_admitted
    }

    /// Handles SaslHandshake. `requested` is `None` if the listener does not offer the mechanism.
    /// `uses_raw_tokens` is set for version 0.
    pub fn handshake(
        &mut self,
        requested: Option<Mechanism>,
        uses_raw_tokens: bool,
        now_ns: u64,
    ) -> HandshakeOutcome {
        let session = match self {
            Self::NotRequired => return HandshakeOutcome::IllegalState,
            // Kafka: a session without an expiry cannot be re-authenticated.
            Self::Done(session)
                if session.expires_ns.is_none() || session.has_just_reauthenticated(now_ns) =>
            {
                return HandshakeOutcome::IllegalState;
            }
            Self::Done(session) => Some(*session),
            Self::Expected { .. } => None,
            Self::InProgress(_) | Self::Failed => {
                *self = Self::Failed;
                return HandshakeOutcome::Interrupted;
            }
        };
        let Some(mechanism) = requested else {
            *self = Self::Failed;
            return HandshakeOutcome::Unsupported;
        };
        // Kafka: a re-authentication with another mechanism passes the handshake, but everything after it
        // fails.
        *self = if session.is_some_and(|session| session.mechanism != mechanism) {
            Self::Failed
        } else {
            let exchange = Exchange::new(mechanism);
            let reauth_started_ns = session.map(|_| now_ns);
            Self::InProgress(Box::new(Attempt { mechanism, exchange, uses_raw_tokens, reauth_started_ns }))
        };
        HandshakeOutcome::Accepted
    }
}

impl Attempt {
    /// Creates the session after a successful exchange. `max_ms` is the listener's session lifetime limit.
    /// Also returns the lifetime, or 0 if it is unlimited.
    pub fn session(
        &self,
        identity: &Authenticated,
        max_ms: Option<i64>,
        now_ms: i64,
        now_ns: u64,
    ) -> (Session, i64) {
        let left_ms = identity.expires_ms.map(|until_ms| (until_ms - now_ms).max(0));
        let lifetime_ms = left_ms.into_iter().chain(max_ms).min();
        let ns =
            |ms: i64| NonZeroU64::new(now_ns.saturating_add(ms.unsigned_abs().saturating_mul(1_000_000)));
        let session = Session {
            mechanism: self.mechanism,
            expires_ns: lifetime_ms.and_then(ns),
            reauth_started_ns: self.reauth_started_ns.and_then(NonZeroU64::new),
        };
        (session, lifetime_ms.unwrap_or(0))
    }
}

impl Session {
    fn has_just_reauthenticated(&self, now_ns: u64) -> bool {
        self.reauth_started_ns
            .is_some_and(|started_ns| now_ns.saturating_sub(started_ns.get()) < REAUTH_INTERVAL_MIN_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Option<Mechanism> = Some(Mechanism::Plain);

    fn authenticate(state: &mut AuthState, max_ms: Option<i64>, now_ns: u64) -> i64 {
        let AuthState::InProgress(attempt) = state else { panic!("{state:?}") };
        let (session, lifetime_ms) = attempt.session(&Authenticated::user("a"), max_ms, 0, now_ns);
        *state = AuthState::Done(session);
        lifetime_ms
    }

    #[test]
    fn authentication_steps_must_come_in_order() {
        let mut state = AuthState::expected();
        assert!(!state.is_authenticated(|| 0));
        assert_eq!(state.handshake(PLAIN, true, 1), HandshakeOutcome::Accepted);
        assert!(state.uses_raw_tokens() && !state.is_authenticated(|| 0));
        assert_eq!(authenticate(&mut state, None, 1), 0);
        assert!(state.is_authenticated(|| u64::MAX) && !state.uses_raw_tokens());
        assert_eq!(
            state.handshake(PLAIN, false, 2),
            HandshakeOutcome::IllegalState,
            "the session does not expire"
        );
        let mut state = AuthState::expected();
        assert_eq!(state.handshake(PLAIN, false, 2), HandshakeOutcome::Accepted);
        assert_eq!(state.handshake(PLAIN, false, 2), HandshakeOutcome::Interrupted);
        assert!(!state.is_authenticated(|| 0));
        assert_eq!(AuthState::NotRequired.handshake(PLAIN, false, 1), HandshakeOutcome::IllegalState);
        assert_eq!(AuthState::expected().handshake(None, false, 1), HandshakeOutcome::Unsupported);
    }

    #[test]
    fn session_expires_without_reauthentication() {
        let second = REAUTH_INTERVAL_MIN_NS;
        let mut state = AuthState::expected();
        state.handshake(PLAIN, false, 1);
        assert_eq!(authenticate(&mut state, Some(2000), 1), 2000);
        assert!(state.is_authenticated(|| 2 * second) && !state.is_authenticated(|| 2 * second + 2));
        assert_eq!(state.handshake(PLAIN, false, second), HandshakeOutcome::Accepted);
        authenticate(&mut state, Some(2000), second);
        assert_eq!(state.handshake(PLAIN, false, 2 * second - 1), HandshakeOutcome::IllegalState);
        assert!(state.is_authenticated(|| 3 * second));
        assert_eq!(
            state.handshake(Some(Mechanism::ScramSha256), false, 2 * second),
            HandshakeOutcome::Accepted
        );
        assert!(matches!(state, AuthState::Failed), "re-authentication must use the same mechanism");
    }

    #[test]
    fn credential_expiry_limits_the_session_lifetime() {
        let attempt = |identity: &Authenticated, max_ms| {
            let mut state = AuthState::expected();
            state.handshake(PLAIN, false, 1);
            let AuthState::InProgress(attempt) = state else { panic!("{state:?}") };
            attempt.session(identity, max_ms, 1000, 1).1
        };
        let until = |until_ms| Authenticated { expires_ms: Some(until_ms), ..Authenticated::user("a") };
        assert_eq!(attempt(&until(1500), Some(2000)), 500);
        assert_eq!(attempt(&until(1500), None), 500);
        assert_eq!(attempt(&until(9000), Some(2000)), 2000);
        assert_eq!(attempt(&until(0), None), 0);
    }
}
