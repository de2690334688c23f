//! SASL authentication of clients, and the authentication state of their connections.

use std::future::ready;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use cluster::access::Principal;
use protocol::api_key::ApiKey;
use reactor::host;
use storage::disk::LocalFuture;

use super::Shard;
use super::connections::{Caller, Identity};
use crate::config::sasl::{Mechanism, Sasl};
use crate::promise::aside;
use crate::security::exchange::{Known, Refused, Shown, Step};
use crate::security::jwt::Unfit;
use crate::security::login::{Attempt, Login};
use crate::security::nonce;

/// Limits the length of a logged cause, which may quote a large client message.
const CAUSE_CHARS_MAX: usize = 300;

/// The response to one SASL message.
pub(crate) struct Answer {
    pub(crate) message: Vec<u8>,
    /// The session lifetime, after which the client must re-authenticate; 0 if unlimited or if authentication
    /// is not complete.
    pub(crate) lasts_ms: i64,
}

impl Shard {
    /// Requires authentication if the listener uses SASL. Called when a connection opens on, or moves to,
    /// this core.
    pub(crate) fn expect_login(&self, caller: &Caller) {
        let mut identity = caller.identity.borrow_mut();
        if matches!(identity.login, Login::NotAsked) && self.sasl(caller).is_some() {
            identity.login = Login::expected();
        }
    }

    /// The SASL settings of the caller's listener.
    pub(crate) fn sasl(&self, caller: &Caller) -> Option<&Sasl> {
        self.config.sasl.get(&*caller.listener)
    }

    /// Whether the connection's authentication state allows this request. If not, authentication has failed.
    pub(crate) fn admits_request(&self, caller: &Caller, key: ApiKey) -> bool {
        let login = &mut caller.identity.borrow_mut().login;
        let cause = match login {
            Login::NotAsked => return true,
            // The failure was already reported.
            Login::Failed => return false,
            Login::Done(_) => "the session expired without re-authentication",
            Login::Expected { .. } | Login::UnderWay(_) => {
                "request before authentication; check the client's `security.protocol`"
            }
        };
        let is_admitted = login.admits(key, || host().now_ns());
        if !is_admitted {
            self.report_refused_login(caller, None, cause);
        }
        is_admitted
    }

    /// The maximum size of the connection's next frame.
    pub(crate) fn frame_bytes_max(&self, caller: &Caller) -> usize {
        match caller.identity.borrow().login {
            Login::NotAsked | Login::Done(_) => self.config.socket_request_max_bytes,
            Login::Expected { .. } | Login::UnderWay(_) | Login::Failed => self.config.sasl_receive_max_bytes,
        }
    }

    /// Processes the client's next SASL message. An error is the message for the client; the connection
    /// accepts no further requests after it.
    pub(crate) fn log_in(
        self: &Rc<Self>,
        caller: &Caller,
        message: Bytes,
    ) -> LocalFuture<'static, Result<Answer, String>> {
        let login = mem::replace(&mut caller.identity.borrow_mut().login, Login::Failed);
        let Login::UnderWay(mut attempt) = login else {
            return Box::pin(ready(Err("no SASL authentication is in progress".to_owned())));
        };
        let rules = self.sasl(caller).and_then(|sasl| sasl.gssapi.clone());
        let Some(rules) = rules.filter(|_| attempt.exchange.blocks()) else {
            let step = self.step(caller, &mut attempt, &message);
            return Box::pin(ready(self.conclude(caller, attempt, step)));
        };
        let (shard, caller) = (self.clone(), caller.clone());
        Box::pin(async move {
            let (attempt, step) = aside(move || {
                let step = attempt.exchange.step_aside(&message, &rules);
                (attempt, step)
            })
            .await;
            shard.conclude(&caller, attempt, step)
        })
    }

    fn conclude(
        &self,
        caller: &Caller,
        attempt: Box<Attempt>,
        step: Result<Step, Refused>,
    ) -> Result<Answer, String> {
        let mut identity = caller.identity.borrow_mut();
        let mechanism = attempt.mechanism;
        let refused = match step {
            Ok(Step::GoesOn(message)) => {
                identity.login = Login::UnderWay(attempt);
                return Ok(Answer { message, lasts_ms: 0 });
            }
            Ok(Step::Done(message, shown)) => match self.let_in(caller, &mut identity, &attempt, shown) {
                Ok(lasts_ms) => {
                    let (mechanism, user) = (mechanism.name(), &identity.principal);
                    tracing::debug!(peer = %caller.peer, listener = %caller.listener, mechanism, %user, "client authenticated");
                    return Ok(Answer { message, lasts_ms });
                }
                Err(message) => Refused::because(message),
            },
            Err(refused) => refused,
        };
        if !attempt.exchange.has_refused_token() {
            let cause = refused.cause.as_deref().or(refused.message.as_deref());
            self.report_refused_login(caller, Some(mechanism), cause.unwrap_or("malformed SASL message"));
        }
        Err(refused.message.unwrap_or_else(|| invalid_credentials(&attempt)))
    }

    /// Counts a failed authentication and logs it, with a rate limit.
    pub(crate) fn report_refused_login(&self, caller: &Caller, mechanism: Option<Mechanism>, cause: &str) {
        let why: String = cause.chars().take(CAUSE_CHARS_MAX).collect();
        if let Some(suppressed) = self.metrics.logins.count_refusal(caller.peer.ip(), &why, host().now_ns()) {
            let (peer, listener, mechanism) = (caller.peer, &caller.listener, mechanism.map(Mechanism::name));
            tracing::info!(%peer, %listener, mechanism, why, suppressed, "authentication failed (login refused)");
        }
    }

    fn step(&self, caller: &Caller, attempt: &mut Attempt, message: &[u8]) -> Result<Step, Refused> {
        let nonce = nonce(&*host());
        let jwks = self.jwks_of(caller);
        let unfit = |why| {
            self.report_refused_login(caller, Some(Mechanism::OauthBearer), &format!("invalid token: {why}"));
            // A token without a key id, or a new key under an old id, shows up as an invalid signature.
            if matches!(why, Unfit::NoKeys | Unfit::UnknownKey | Unfit::Signature) {
                Self::want_jwks(caller.listener.clone());
            }
        };
        let known = Known {
            sasl: self.sasl(caller).ok_or_else(Refused::plainly)?,
            security: &self.image.borrow().security,
            token: &|id, hash| self.token_login(id, hash),
            jwks: jwks.as_deref(),
            unfit: &unfit,
            now_ms: host().wall_ms(),
            nonce: &nonce,
        };
        attempt.exchange.step(message, &known)
    }

    /// Sets the connection's authenticated identity. Returns the session lifetime in milliseconds.
    fn let_in(
        &self,
        caller: &Caller,
        identity: &mut Identity,
        attempt: &Attempt,
        shown: Shown,
    ) -> Result<i64, String> {
        let host = host();
        let max_ms = self.sasl(caller).and_then(|sasl| sasl.max_reauth_ms(attempt.mechanism));
        let (session, lasts_ms) = attempt.session(&shown, max_ms, host.wall_ms(), host.now_ns());
        let principal = Principal::user(shown.user);
        let earlier = &identity.principal;
        if attempt.began_again_ns.is_some() && **earlier != principal {
            // Kafka: this message formats principals with a dot.
            let [from, to] = [earlier, &principal].map(|it| format!("{}.{}", it.kind, it.name));
            return Err(format!("Cannot change principals during re-authentication from {from}: {to}"));
        }
        *identity = Identity {
            principal: Arc::new(principal),
            by_token: shown.by_token,
            login: Login::Done(session),
        };
        Ok(lasts_ms)
    }
}

fn invalid_credentials(attempt: &Attempt) -> String {
    let again = if attempt.began_again_ns.is_some() { "re-" } else { "" };
    let mechanism = attempt.mechanism.name();
    format!(
        "Authentication failed during {again}authentication due to invalid credentials with SASL mechanism {mechanism}"
    )
}
