//! Keeps a session of single sign-on supplied with access tokens. Only a request renews one, so an unused
//! session also becomes idle at the provider.
//!
//! A refusal ends the session. After any other failure it continues, but has no user once its token has
//! expired. Each token has a [`User`] of its own, so no connection outlives the token that opened it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use tokio::time::timeout;

use crate::error::ApiError;
use crate::user::User;
use crate::workers::Workers;

pub(crate) const NOT_RENEWED: &str = "session_not_renewed";

/// A token is renewed in the last quarter of its lifetime, but at most this long before it expires.
const LEAD_MAX: Duration = Duration::from_secs(60);
/// Requests that waited for an attempt share its result.
const ATTEMPT_INTERVAL_MIN: Duration = Duration::from_secs(1);
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Renewal {
    /// Locked during an attempt: a provider that rotates refresh tokens takes a second use for theft. `None`
    /// after signing out.
    refresh_token: Arc<tokio::sync::Mutex<Option<String>>>,
    state: Mutex<State>,
}

struct State {
    user: Arc<User>,
    due: Option<Instant>,
    attempted: Option<Instant>,
    /// The error of the last attempt.
    failure: Option<ApiError>,
}

impl Renewal {
    pub(crate) fn new(user: Arc<User>, refresh_token: String, now: Instant) -> Self {
        Self {
            refresh_token: Arc::new(tokio::sync::Mutex::new(Some(refresh_token))),
            state: Mutex::new(State::new(user, now)),
        }
    }

    /// Its token may have expired.
    pub(crate) fn last_user(&self) -> Arc<User> {
        self.state().user.clone()
    }

    /// Returns a user whose token is valid. If one is due, a worker calls `refresh`, which may replace the
    /// refresh token.
    pub(crate) async fn valid_user(
        self: &Arc<Self>,
        workers: &Workers,
        refresh: impl FnOnce(&mut String) -> Result<User, ApiError> + Send + 'static,
    ) -> Result<Arc<User>, ApiError> {
        let is_due = || self.state().is_due(Instant::now());
        let lock = self.refresh_token.clone();
        // While the token is valid, a slow provider delays only the request that asks it.
        let turn = match self.last_user().has_expired(Instant::now()) {
            true => timeout(WAIT_TIMEOUT, lock.lock_owned()).await.ok(),
            false => lock.try_lock_owned().ok(),
        };
        if let Some(mut refresh_token) = turn.filter(|_| is_due()) {
            let renewal = self.clone();
            // The worker stores the result, because the request may be cancelled after the token is spent.
            let attempt = workers.run(move || {
                let signed_out = || ApiError::unauthenticated("the user has signed out");
                let result = refresh_token.as_mut().ok_or_else(signed_out).and_then(refresh);
                renewal.state().finish_attempt(result, Instant::now());
                Ok(())
            });
            // If the workers are busy, the next request tries again.
            let _ = attempt.await;
        }
        self.state().valid_user(Instant::now())
    }

    /// A broker has rejected the token, perhaps only because the provider's keys have changed. The next
    /// renewal decides whether the session ends. Returns the error for the request.
    pub(crate) fn token_rejected(&self, now: Instant) -> ApiError {
        self.state().due = Some(now);
        not_renewed("a broker has rejected its token; try again")
    }

    /// Returns the last refresh token, after any attempt that is in flight.
    pub(crate) async fn stop(&self) -> Option<String> {
        timeout(WAIT_TIMEOUT, self.refresh_token.lock()).await.ok()?.take()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of this lock panics")
    }
}

impl State {
    fn new(user: Arc<User>, now: Instant) -> Self {
        let due = user.expires.map(|expires| {
            let left = expires.saturating_duration_since(now);
            now + left.saturating_sub((left / 4).min(LEAD_MAX))
        });
        Self { user, due, attempted: None, failure: None }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.refusal().is_none()
            && self.due.is_some_and(|due| now >= due)
            && self.attempted.is_none_or(|attempted| now >= attempted + ATTEMPT_INTERVAL_MIN)
    }

    fn finish_attempt(&mut self, result: Result<User, ApiError>, now: Instant) {
        assert!(self.refusal().is_none(), "no attempt follows a refusal");
        match result {
            Ok(user) if user.name == self.user.name => {
                *self = Self::new(Arc::new(user.with_history_of(&self.user)), now);
            }
            Ok(_) => self.failure = Some(ApiError::unauthenticated("the new token names another user")),
            Err(error) => self.failure = Some(error),
        }
        if let Some(refusal) = self.refusal() {
            let (user, why) = (self.user.name.as_deref(), refusal.message.as_str());
            tracing::info!(user, why, "ended a session of single sign-on that cannot be renewed");
        }
        self.attempted = Some(now);
    }

    fn valid_user(&self, now: Instant) -> Result<Arc<User>, ApiError> {
        if let Some(refusal) = self.refusal() {
            return Err(ApiError::unauthenticated(format!("the session has ended: {}", refusal.message)));
        }
        if self.user.has_expired(now) {
            return Err(not_renewed(self.failure.as_ref().map_or("try again", |it| &it.message)));
        }
        Ok(self.user.clone())
    }

    fn refusal(&self) -> Option<&ApiError> {
        self.failure
            .as_ref()
            .filter(|it| matches!(it.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
    }
}

fn not_renewed(why: &str) -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        NOT_RENEWED,
        format!("the session is not renewed yet: {why}"),
    )
}

#[cfg(test)]
mod tests;
