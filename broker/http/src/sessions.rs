//! The signed-in users, by session cookie or by `Authorization` header. Sessions are in memory, so a restart
//! ends them, and each node has its own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustix::rand::{GetRandomFlags, getrandom};
use sha2::{Digest, Sha256};

use crate::renewal::Renewal;
use crate::user::User;

const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// Longer, because the provider confirms the user with every token.
const RENEWED_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
const SESSIONS_MAX: usize = 256;
const SESSIONS_PER_USER_MAX: usize = 16;

/// A digest of the client's secret, so that the time of a lookup reveals nothing about other secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Key([u8; 32]);

pub(crate) struct Sessions {
    by_key: HashMap<Key, Session>,
    total_max: usize,
    /// Keeps one user from ending the sessions of the others.
    per_user_max: usize,
}

#[derive(Clone)]
pub(crate) enum Identity {
    Fixed(Arc<User>),
    /// From single sign-on with a refresh token.
    Renewed(Arc<Renewal>),
}

struct Session {
    identity: Identity,
    started: Instant,
    last_used: Instant,
}

impl Key {
    pub(crate) fn of_cookie(token: &str) -> Self {
        Self(Sha256::new_with_prefix("cookie ").chain_update(token).finalize().into())
    }

    pub fn of_headers(headers: &HeaderMap) -> Option<Self> {
        headers.get(header::AUTHORIZATION).map(|it| Self::of_authorization(it.as_bytes()))
    }

    fn of_authorization(header: &[u8]) -> Self {
        Self(Sha256::new_with_prefix("header ").chain_update(header).finalize().into())
    }
}

/// Returns an unpredictable value for a session cookie.
pub(crate) fn new_token() -> String {
    let mut bytes = [0; 32];
    getrandom(&mut bytes, GetRandomFlags::empty()).expect("getrandom does not fail once Linux has booted");
    URL_SAFE_NO_PAD.encode(bytes)
}

impl Default for Sessions {
    fn default() -> Self {
        Self::new(SESSIONS_MAX, SESSIONS_PER_USER_MAX)
    }
}

impl Sessions {
    pub(crate) fn new(total_max: usize, per_user_max: usize) -> Self {
        Self { by_key: HashMap::new(), total_max, per_user_max }
    }

    pub(crate) fn find(&mut self, key: Key, now: Instant) -> Option<Identity> {
        let session = self.by_key.get_mut(&key).filter(|session| session.is_valid(now))?;
        session.last_used = now;
        Some(session.identity.clone())
    }

    /// At a limit, the session that was used least recently ends.
    pub(crate) fn start(&mut self, key: Key, identity: Identity, now: Instant) {
        let user = identity.last_user();
        let is_own = |session: &Session| session.identity.last_user().name == user.name;
        let has_too_many = self.by_key.values().filter(|it| is_own(it)).count() >= self.per_user_max;
        if has_too_many || self.by_key.len() >= self.total_max {
            let candidates = self.by_key.iter().filter(|(_, session)| !has_too_many || is_own(session));
            if let Some(oldest) = candidates.min_by_key(|(_, session)| session.last_used).map(|(key, _)| *key)
            {
                self.by_key.remove(&oldest);
            }
        }
        self.by_key.insert(key, Session { identity, started: now, last_used: now });
    }

    pub(crate) fn end(&mut self, key: Key) -> Option<Identity> {
        self.by_key.remove(&key).map(|session| session.identity)
    }

    /// Ends the expired sessions, and returns the users of the others.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Arc<User>> {
        self.by_key.retain(|_, session| session.is_valid(now));
        self.by_key.values().map(|session| session.identity.last_user()).collect()
    }
}

impl Identity {
    /// The token of a renewed identity may have expired.
    pub(crate) fn last_user(&self) -> Arc<User> {
        match self {
            Self::Fixed(user) => user.clone(),
            Self::Renewed(renewal) => renewal.last_user(),
        }
    }
}

impl Session {
    fn is_valid(&self, now: Instant) -> bool {
        let is_current = match &self.identity {
            Identity::Fixed(user) => now - self.started < LIFETIME && !user.has_expired(now),
            Identity::Renewed(_) => now - self.started < RENEWED_LIFETIME,
        };
        is_current && now - self.last_used < IDLE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use client::settings::ClientSettings;

    use super::*;

    fn user(name: &str) -> Identity {
        Identity::Fixed(Arc::new(User::new(Some(name.to_owned()), ClientSettings::default())))
    }

    fn key(number: usize) -> Key {
        Key::of_cookie(&number.to_string())
    }

    #[test]
    fn a_session_ends_when_it_is_idle_or_old() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let after = |minutes: u64| start + Duration::from_secs(minutes * 60);
        sessions.start(key(1), user("idle"), start);
        sessions.start(key(2), user("active"), start);
        assert!(sessions.find(key(2), after(29)).is_some());
        assert!(sessions.find(key(1), after(30)).is_none());
        assert_eq!(sessions.expire(after(30)).len(), 1);
        assert_eq!((30..1000).find(|minutes| sessions.find(key(2), after(*minutes)).is_none()), Some(720));
    }

    #[test]
    fn a_session_outlasts_its_token_only_if_it_is_renewed_and_for_at_most_a_day() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let after = |minutes: u64| start + Duration::from_secs(minutes * 60);
        let mut user = User::new(None, ClientSettings::default());
        user.expires = Some(after(5));
        let user = Arc::new(user);
        let renewal = Arc::new(Renewal::new(user.clone(), String::new(), start));
        for (identity, end) in [(Identity::Fixed(user), 5), (Identity::Renewed(renewal), 1440)] {
            sessions.start(key(1), identity, start);
            assert_eq!((0..2000).find(|minutes| sessions.find(key(1), after(*minutes)).is_none()), Some(end));
        }
    }

    #[test]
    fn a_user_at_its_limit_ends_only_its_own_sessions() {
        let (mut sessions, start) = (Sessions::default(), Instant::now());
        let at = |number: usize| start + Duration::from_millis(number as u64);
        sessions.start(key(0), user("alice"), start);
        (1..=1000).for_each(|number| sessions.start(key(number), user("bob"), at(number)));
        assert_eq!(sessions.by_key.len(), 1 + SESSIONS_PER_USER_MAX);
        assert!(sessions.by_key.contains_key(&key(0)) && sessions.by_key.contains_key(&key(1000)));
        (1001..2000).for_each(|number| sessions.start(key(number), user(&number.to_string()), at(number)));
        assert_eq!(sessions.by_key.len(), SESSIONS_MAX);
    }

    #[test]
    fn a_header_is_no_cookie() {
        assert_ne!(Key::of_cookie("secret"), Key::of_authorization(b"secret"));
    }
}
