//! Clients log in: what their connections remember of it.

use std::future::ready;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use cluster::access::Principal;
use reactor::host;
use storage::disk::LocalFuture;

use super::Shard;
use super::connections::{Caller, Identity};
use crate::config::sasl::Sasl;
use crate::promise::aside;
use crate::security::exchange::{Known, Refused, Shown, Step};
use crate::security::jwt::Unfit;
use crate::security::login::{Attempt, Login};
use crate::security::nonce;

/// What a client hears of one message of its login.
pub(crate) struct Answer {
    pub(crate) message: Vec<u8>,
    /// How long it is in before it has to log in anew; 0: as long as it likes, or it is not in yet.
    pub(crate) lasts_ms: i64,
}

impl Shard {
    /// A connection begins, or goes on here.
    pub(crate) fn expect_login(&self, caller: &Caller) {
        let mut identity = caller.identity.borrow_mut();
        if matches!(identity.login, Login::NotAsked) && self.sasl(caller).is_some() {
            identity.login = Login::expected();
        }
    }

    /// What the caller's listener asks of those who log in.
    pub(crate) fn sasl(&self, caller: &Caller) -> Option<&Sasl> {
        self.config.sasl.get(&*caller.listener)
    }

    /// How large the next frame of a connection may be.
    pub(crate) fn frame_bytes_max(&self, caller: &Caller) -> usize {
        match caller.identity.borrow().login {
            Login::NotAsked | Login::Done(_) => self.config.socket_request_max_bytes,
            Login::Expected { .. } | Login::UnderWay(_) | Login::Failed => self.config.sasl_receive_max_bytes,
        }
    }

    /// Takes in a client's next message. An error is what it is told; nothing else is listened to then.
    pub(crate) fn log_in(
        self: &Rc<Self>,
        caller: &Caller,
        message: Bytes,
    ) -> LocalFuture<'static, Result<Answer, String>> {
        let login = mem::replace(&mut caller.identity.borrow_mut().login, Login::Failed);
        let Login::UnderWay(mut attempt) = login else {
            return Box::pin(ready(Err("no login is under way".to_owned())));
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
        let outcome = match step {
            Ok(Step::GoesOn(message)) => {
                identity.login = Login::UnderWay(attempt);
                return Ok(Answer { message, lasts_ms: 0 });
            }
            Ok(Step::Done(message, shown)) => {
                let lasts_ms = self.let_in(caller, &mut identity, &attempt, shown);
                lasts_ms.map(|lasts_ms| Answer { message, lasts_ms })
            }
            Err(refused) => Err(refused.message.unwrap_or_else(|| invalid_credentials(&attempt))),
        };
        let mechanism = attempt.mechanism.name();
        match &outcome {
            Ok(_) => {
                tracing::debug!(peer = %caller.peer, listener = %caller.listener, mechanism, user = %identity.principal, "logged in");
            }
            Err(why) => {
                tracing::info!(peer = %caller.peer, listener = %caller.listener, mechanism, why, "login refused");
            }
        }
        outcome
    }

    fn step(&self, caller: &Caller, attempt: &mut Attempt, message: &[u8]) -> Result<Step, Refused> {
        let nonce = nonce(&*host());
        let jwks = self.jwks_of(caller);
        let unfit = |why| {
            tracing::info!(peer = %caller.peer, listener = %caller.listener, %why, "token refused");
            if why == Unfit::UnknownKey {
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

    /// How long for.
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
            // Kafka: this is how it writes them here.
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
