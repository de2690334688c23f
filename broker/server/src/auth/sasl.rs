//! SASL authentication of clients, and the authentication state of their connections.

use std::future::ready;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use reactor::{Pool, host};

use bytes::Bytes;
use cluster::access::Principal;
use protocol::api_key::ApiKey;
use storage::disk::LocalFuture;

use super::Auth;
use crate::connections::{Caller, Identity};
use reactor::offload::offload_to;
use security::sasl::Mechanism;
use security::sasl::auth_state::{Attempt, AuthState};
use security::sasl::jwt::TokenError;
use security::sasl::nonce;
use security::sasl::settings::Sasl;
use security::sasl::step::{AuthContext, AuthFailure, Authenticated, Step};

/// Limits the length of a logged cause, which may quote a large client message.
const CAUSE_CHARS_MAX: usize = 300;

/// The response to one SASL message.
pub(crate) struct SaslResponse {
    pub(crate) message: Vec<u8>,
    /// The session lifetime, after which the client must re-authenticate; 0 if unlimited or if authentication
    /// is not complete.
    pub(crate) session_lifetime_ms: i64,
}

impl Auth {
    /// Requires authentication if the listener uses SASL. Called when a connection opens on, or moves to,
    /// this core.
    pub(crate) fn require_authentication(&self, caller: &Caller) {
        let mut identity = caller.identity.borrow_mut();
        if matches!(identity.authentication, AuthState::NotRequired) && self.sasl(caller).is_some() {
            identity.authentication = AuthState::expected();
        }
    }

    /// The SASL settings of the caller's listener.
    pub(crate) fn sasl(&self, caller: &Caller) -> Option<&Sasl> {
        self.context.config.sasl.get(&*caller.listener)
    }

    /// Whether the connection's authentication state allows this request. If not, authentication has failed.
    #[inline]
    pub(crate) fn admits_request(&self, caller: &Caller, key: ApiKey) -> bool {
        let is_open = matches!(caller.identity.borrow().authentication, AuthState::NotRequired);
        is_open || self.session_admits_request(caller, key)
    }

    fn session_admits_request(&self, caller: &Caller, key: ApiKey) -> bool {
        let state = &mut caller.identity.borrow_mut().authentication;
        let cause = match state {
            AuthState::NotRequired => return true,
            // The failure was already reported.
            AuthState::Failed => return false,
            AuthState::Done(_) => "the session expired without re-authentication",
            AuthState::Expected { .. } | AuthState::InProgress(_) => {
                "request before authentication; check the client's `security.protocol`"
            }
        };
        let is_admitted = state.admits(key, || host().now_ns());
        if !is_admitted {
            self.report_authentication_failure(caller, None, cause);
        }
        is_admitted
    }

    /// The maximum size of the connection's next frame.
    pub(crate) fn frame_bytes_max(&self, caller: &Caller) -> usize {
        match caller.identity.borrow().authentication {
            AuthState::NotRequired | AuthState::Done(_) => self.context.config.socket_request_max_bytes,
            AuthState::Expected { .. } | AuthState::InProgress(_) | AuthState::Failed => {
                self.context.config.sasl_receive_max_bytes
            }
        }
    }

    /// Processes the client's next SASL message. An error is the message for the client; the connection
    /// accepts no further requests after it.
    pub(crate) fn authenticate(
        self: &Rc<Self>,
        caller: &Caller,
        message: Bytes,
    ) -> LocalFuture<'static, Result<SaslResponse, String>> {
        let state = mem::replace(&mut caller.identity.borrow_mut().authentication, AuthState::Failed);
        let AuthState::InProgress(mut attempt) = state else {
            return Box::pin(ready(Err("no SASL authentication is in progress".to_owned())));
        };
        let gssapi = self.sasl(caller).and_then(|sasl| sasl.gssapi.clone());
        let Some(gssapi) = gssapi.filter(|_| attempt.exchange.blocks()) else {
            let step = self.sasl_step(caller, &mut attempt, &message);
            return Box::pin(ready(self.finish_sasl_step(caller, attempt, step)));
        };
        let (auth, caller) = (self.clone(), caller.clone());
        Box::pin(async move {
            let (attempt, step) = offload_to(Pool::Login, move || {
                let step = attempt.exchange.step_blocking(&message, &gssapi);
                (attempt, step)
            })
            .await;
            auth.finish_sasl_step(&caller, attempt, step)
        })
    }

    fn finish_sasl_step(
        &self,
        caller: &Caller,
        attempt: Box<Attempt>,
        step: Result<Step, AuthFailure>,
    ) -> Result<SaslResponse, String> {
        let mut identity = caller.identity.borrow_mut();
        let mechanism = attempt.mechanism;
        let rejection = match step {
            Ok(Step::Continue(message)) => {
                identity.authentication = AuthState::InProgress(attempt);
                return Ok(SaslResponse { message, session_lifetime_ms: 0 });
            }
            Ok(Step::Done(message, authenticated)) => {
                match self.complete_authentication(caller, &mut identity, &attempt, authenticated) {
                    Ok(session_lifetime_ms) => {
                        let (mechanism, user) = (mechanism.name(), &identity.principal);
                        tracing::debug!(peer = %caller.peer, listener = %caller.listener, mechanism, %user, "client authenticated");
                        return Ok(SaslResponse { message, session_lifetime_ms });
                    }
                    Err(message) => AuthFailure::with_message(message),
                }
            }
            Err(rejection) => rejection,
        };
        if !attempt.exchange.has_rejected_token() {
            let cause = rejection.cause.as_deref().or(rejection.message.as_deref());
            self.report_authentication_failure(
                caller,
                Some(mechanism),
                cause.unwrap_or("malformed SASL message"),
            );
        }
        Err(rejection.message.unwrap_or_else(|| invalid_credentials(&attempt)))
    }

    /// Counts a failed authentication and logs it, with a rate limit.
    pub(crate) fn report_authentication_failure(
        &self,
        caller: &Caller,
        mechanism: Option<Mechanism>,
        cause: &str,
    ) {
        let why: String = cause.chars().take(CAUSE_CHARS_MAX).collect();
        if let Some(suppressed) =
            self.context.metrics.auth.count_failure(caller.peer.ip(), &why, host().now_ns())
        {
            let (peer, listener, mechanism) = (caller.peer, &caller.listener, mechanism.map(Mechanism::name));
            tracing::info!(%peer, %listener, mechanism, why, suppressed, "authentication failed (login refused)");
        }
    }

    fn sasl_step(&self, caller: &Caller, attempt: &mut Attempt, message: &[u8]) -> Result<Step, AuthFailure> {
        let nonce = nonce(&*host());
        let jwks = self.jwks_of(caller);
        let on_invalid_token = |why| {
            self.report_authentication_failure(
                caller,
                Some(Mechanism::OauthBearer),
                &format!("invalid token: {why}"),
            );
            // A token without a key id, or a new key under an old id, shows up as an invalid signature.
            if matches!(why, TokenError::NoKeys | TokenError::UnknownKey | TokenError::Signature) {
                Self::request_jwks_refresh(caller.listener.clone());
            }
        };
        let context = AuthContext {
            sasl: self.sasl(caller).ok_or_else(AuthFailure::generic)?,
            security: &caller.image(&self.context).security,
            token: &|id, hash| self.token_credential(caller, id, hash),
            jwks: jwks.as_deref(),
            on_invalid_token: &on_invalid_token,
            now_ms: host().wall_ms(),
            nonce: &nonce,
        };
        attempt.exchange.step(message, &context)
    }

    /// Sets the connection's authenticated identity. Returns the session lifetime in milliseconds.
    fn complete_authentication(
        &self,
        caller: &Caller,
        identity: &mut Identity,
        attempt: &Attempt,
        authenticated: Authenticated,
    ) -> Result<i64, String> {
        let host = host();
        let max_ms = self.sasl(caller).and_then(|sasl| sasl.max_reauth_ms(attempt.mechanism));
        let (session, session_lifetime_ms) =
            attempt.session(&authenticated, max_ms, host.wall_ms(), host.now_ns());
        let principal = Principal::user(authenticated.user);
        let earlier = &identity.principal;
        if attempt.reauth_started_ns.is_some() && **earlier != principal {
            // Kafka: this message formats principals with a dot.
            let [from, to] = [earlier, &principal].map(|it| format!("{}.{}", it.kind, it.name));
            return Err(format!("Cannot change principals during re-authentication from {from}: {to}"));
        }
        *identity = Identity {
            user: crate::fair_work::user_of(&principal),
            principal: Arc::new(principal),
            groups: authenticated.groups,
            by_token: authenticated.by_token,
            authentication: AuthState::Done(session),
        };
        Ok(session_lifetime_ms)
    }
}

fn invalid_credentials(attempt: &Attempt) -> String {
    let again = if attempt.reauth_started_ns.is_some() { "re-" } else { "" };
    let mechanism = attempt.mechanism.name();
    format!(
        "Authentication failed during {again}authentication due to invalid credentials with SASL mechanism {mechanism}"
    )
}
