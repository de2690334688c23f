//! A connection's SASL authentication state, and which requests each state allows.

use std::mem;
use std::num::NonZeroU64;

use protocol::api_key::ApiKey;

use super::exchange::{Exchange, Shown};
use crate::config::sasl::Mechanism;

#[derive(Clone, Debug, Default)]
pub(crate) enum Login {
    /// The listener does not use SASL.
    #[default]
    NotAsked,
    /// The client has to send SaslHandshake. Kafka: one ApiVersions request may precede it.
    Expected {
        knows_versions: bool,
    },
    UnderWay(Box<Attempt>),
    Done(Session),
    /// Authentication has failed; no further request is served.
    Failed,
}

/// A SASL exchange in progress.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) mechanism: Mechanism,
    pub(crate) exchange: Exchange,
    /// Whether tokens are sent as raw frames instead of SaslAuthenticate requests.
    pub(crate) is_bare: bool,
    /// When the exchange started, if it is a re-authentication.
    pub(crate) began_again_ns: Option<u64>,
}

/// An authenticated session. It lasts as long as the connection, so it is kept small.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Session {
    mechanism: Mechanism,
    until_ns: Option<NonZeroU64>,
    /// When the last re-authentication started.
    began_again_ns: Option<NonZeroU64>,
}

/// The outcome of a SaslHandshake request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handshake {
    Agreed,
    /// The mechanism is not enabled on the listener. The connection is closed.
    Unsupported,
    /// A handshake is not allowed now. The state is unchanged.
    Untimely,
    /// The handshake interrupts an exchange. The connection is closed.
    Interrupts,
}

/// Kafka: the minimum time between re-authentications.
const AGAIN_NS_MIN: u64 = 1_000_000_000;

impl Login {
    /// The initial state on a SASL listener.
    pub(crate) fn expected() -> Self {
        Self::Expected { knows_versions: false }
    }

    /// Whether the next frame is a raw SASL token instead of a request.
    pub(crate) fn is_bare(&self) -> bool {
        matches!(self, Self::UnderWay(attempt) if attempt.is_bare)
    }

    /// Whether the client's identity is established: it has authenticated, or does not need to.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(self, Self::NotAsked | Self::Done(_))
    }

    /// Since when authentication has been outstanding, if it is.
    pub(crate) fn owed_since_ns(&self, opened_ns: u64) -> Option<u64> {
        match self {
            Self::Expected { .. } => Some(opened_ns),
            Self::UnderWay(attempt) => Some(attempt.began_again_ns.unwrap_or(opened_ns)),
            Self::NotAsked | Self::Done(_) | Self::Failed => None,
        }
    }

    /// Whether the client needs no authentication, or has a session that has not expired.
    fn is_in(&self, now_ns: impl FnOnce() -> u64) -> bool {
        match self {
            Self::NotAsked | Self::Done(Session { until_ns: None, .. }) => true,
            Self::Done(Session { until_ns: Some(until_ns), .. }) => now_ns() <= until_ns.get(),
            Self::Expected { .. } | Self::UnderWay(_) | Self::Failed => false,
        }
    }

    /// Whether a request with this API key is allowed now. If not, the state becomes `Failed`.
    pub(crate) fn admits(&mut self, key: ApiKey, now_ns: impl Fn() -> u64) -> bool {
        let is_admitted = match self {
            Self::Expected { knows_versions } if key == ApiKey::ApiVersions => {
                !mem::replace(knows_versions, true)
            }
            Self::Expected { .. } => key == ApiKey::SaslHandshake,
            Self::UnderWay(_) => matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate),
            Self::Done(session)
                if key == ApiKey::SaslHandshake && !session.has_just_begun_again(now_ns()) =>
            {
                true
            }
            _ => self.is_in(now_ns),
        };
        if !is_admitted {
            *self = Self::Failed;
        }
        is_admitted
    }

    /// Handles SaslHandshake. `requested` is `None` if the listener does not offer the mechanism.
    /// `uses_raw_tokens` is set for version 0.
    pub(crate) fn shake_hands(&mut self, wanted: Option<Mechanism>, is_bare: bool, now_ns: u64) -> Handshake {
        let session = match self {
            Self::NotAsked => return Handshake::Untimely,
            // Kafka: a session without an expiry cannot be re-authenticated.
            Self::Done(session) if session.until_ns.is_none() || session.has_just_begun_again(now_ns) => {
                return Handshake::Untimely;
            }
            Self::Done(session) => Some(*session),
            Self::Expected { .. } => None,
            Self::UnderWay(_) | Self::Failed => {
                *self = Self::Failed;
                return Handshake::Interrupts;
            }
        };
        let Some(mechanism) = wanted else {
            *self = Self::Failed;
            return Handshake::Unsupported;
        };
        // Kafka: a re-authentication with another mechanism passes the handshake, but everything after it
        // fails.
        *self = if session.is_some_and(|session| session.mechanism != mechanism) {
            Self::Failed
        } else {
            let exchange = Exchange::new(mechanism);
            let began_again_ns = session.map(|_| now_ns);
            Self::UnderWay(Box::new(Attempt { mechanism, exchange, is_bare, began_again_ns }))
        };
        Handshake::Agreed
    }
}

impl Attempt {
    /// Creates the session after a successful exchange. `max_ms` is the listener's session lifetime limit.
    /// Also returns the lifetime, or 0 if it is unlimited.
    pub(crate) fn session(
        &self,
        shown: &Shown,
        max_ms: Option<i64>,
        now_ms: i64,
        now_ns: u64,
    ) -> (Session, i64) {
        let left_ms = shown.until_ms.map(|until_ms| (until_ms - now_ms).max(0));
        let lasts_ms = left_ms.into_iter().chain(max_ms).min();
        let ns =
            |ms: i64| NonZeroU64::new(now_ns.saturating_add(ms.unsigned_abs().saturating_mul(1_000_000)));
        let session = Session {
            mechanism: self.mechanism,
            until_ns: lasts_ms.and_then(ns),
            began_again_ns: self.began_again_ns.and_then(NonZeroU64::new),
        };
        (session, lasts_ms.unwrap_or(0))
    }
}

impl Session {
    fn has_just_begun_again(&self, now_ns: u64) -> bool {
        self.began_again_ns.is_some_and(|began_ns| now_ns.saturating_sub(began_ns.get()) < AGAIN_NS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Option<Mechanism> = Some(Mechanism::Plain);

    fn log_in(login: &mut Login, max_ms: Option<i64>, now_ns: u64) -> i64 {
        let Login::UnderWay(attempt) = login else { panic!("{login:?}") };
        let (session, lasts_ms) = attempt.session(&Shown::user("a"), max_ms, 0, now_ns);
        *login = Login::Done(session);
        lasts_ms
    }

    #[test]
    fn a_login_has_its_order() {
        let mut login = Login::expected();
        assert!(!login.is_in(|| 0));
        assert_eq!(login.shake_hands(PLAIN, true, 1), Handshake::Agreed);
        assert!(login.is_bare() && !login.is_in(|| 0));
        assert_eq!(log_in(&mut login, None, 1), 0);
        assert!(login.is_in(|| u64::MAX) && !login.is_bare());
        assert_eq!(login.shake_hands(PLAIN, false, 2), Handshake::Untimely, "the session does not expire");
        let mut login = Login::expected();
        assert_eq!(login.shake_hands(PLAIN, false, 2), Handshake::Agreed);
        assert_eq!(login.shake_hands(PLAIN, false, 2), Handshake::Interrupts);
        assert!(!login.is_in(|| 0));
        assert_eq!(Login::NotAsked.shake_hands(PLAIN, false, 1), Handshake::Untimely);
        assert_eq!(Login::expected().shake_hands(None, false, 1), Handshake::Unsupported);
    }

    #[test]
    fn a_session_ends_unless_it_is_renewed() {
        let second = AGAIN_NS_MIN;
        let mut login = Login::expected();
        login.shake_hands(PLAIN, false, 1);
        assert_eq!(log_in(&mut login, Some(2000), 1), 2000);
        assert!(login.is_in(|| 2 * second) && !login.is_in(|| 2 * second + 2));
        assert_eq!(login.shake_hands(PLAIN, false, second), Handshake::Agreed);
        log_in(&mut login, Some(2000), second);
        assert_eq!(login.shake_hands(PLAIN, false, 2 * second - 1), Handshake::Untimely);
        assert!(login.is_in(|| 3 * second));
        assert_eq!(login.shake_hands(Some(Mechanism::ScramSha256), false, 2 * second), Handshake::Agreed);
        assert!(matches!(login, Login::Failed), "re-authentication must use the same mechanism");
    }

    #[test]
    fn what_was_shown_may_end_before_the_session() {
        let attempt = |shown: &Shown, max_ms| {
            let mut login = Login::expected();
            login.shake_hands(PLAIN, false, 1);
            let Login::UnderWay(attempt) = login else { panic!("{login:?}") };
            attempt.session(shown, max_ms, 1000, 1).1
        };
        let until = |until_ms| Shown { until_ms: Some(until_ms), ..Shown::user("a") };
        assert_eq!(attempt(&until(1500), Some(2000)), 500);
        assert_eq!(attempt(&until(1500), None), 500);
        assert_eq!(attempt(&until(9000), Some(2000)), 2000);
        assert_eq!(attempt(&until(0), None), 0);
    }
}
