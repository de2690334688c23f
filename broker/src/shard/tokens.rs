//! Delegation tokens, as this core answers for them: who may ask for them, and who comes with one.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use bytes::Bytes;
use cluster::access::Principal;
use cluster::controller::Command;
use protocol::error_code::ErrorCode;
use protocol::messages::DelegationTokenRecord;
use reactor::host;
use subtle::ConstantTimeEq;

use super::Shard;
use super::connections::Caller;
use crate::config::sasl::DelegationTokens;
use crate::security::exchange::Shown;
use crate::security::scram::{Credential, Hash};
use crate::security::token::{credential, proof};

/// By token and mechanism: each takes a while to work out, and logins come in crowds.
pub(crate) type TokenCredentials = RefCell<HashMap<(String, Hash), Credential>>;

impl Shard {
    /// What holds for tokens, if the caller may ask for any. Kafka: who has not shown who it is may not, nor who came with one.
    pub(crate) fn tokens(&self, caller: &Caller) -> Result<&DelegationTokens, ErrorCode> {
        let identity = caller.identity.borrow();
        if identity.by_token || identity.principal.is_anonymous() {
            return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
        }
        self.config.delegation_tokens.as_ref().ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)
    }

    /// The id of the token that somebody has a proof of.
    pub(crate) fn proved_token(&self, rules: &DelegationTokens, shown: &Bytes) -> Option<String> {
        let image = self.image.borrow();
        let is_it = |id: &&String| bool::from(proof(&rules.secret, id).ct_eq(shown));
        image.security.tokens.keys().find(is_it).cloned()
    }

    /// Whom a token speaks for, if it lives.
    pub(super) fn token_login(&self, id: &str, hash: Hash) -> Option<(Shown, Credential)> {
        let rules = self.config.delegation_tokens.as_ref()?;
        let image = self.image.borrow();
        let token = image.security.tokens.get(id).filter(|token| ends_ms(token) > host().wall_ms())?;
        // A login yields a user: a token of `Group:admin` must not become `User:admin`.
        let owner = token.owner.parse::<Principal>().ok().filter(|owner| &*owner.kind == "User")?;
        let mut known = self.token_credentials.borrow_mut();
        let key = (id.to_owned(), hash);
        if !known.contains_key(&key) {
            known.retain(|(id, _), _| image.security.tokens.contains_key(id));
            known.insert(key.clone(), credential(hash, &rules.secret, id));
        }
        let shown = Shown { user: owner.name.into(), by_token: true, until_ms: Some(ends_ms(token)) };
        Some((shown, known[&key].clone()))
    }

    /// Core 0, where the cluster's only controller is: forgets tokens that have ended.
    pub(crate) async fn forget_tokens(self: &Rc<Self>) {
        let now_ms = host().wall_ms();
        let has_ended = |it: &DelegationTokenRecord| ends_ms(it) < now_ms;
        if self.image.borrow().security.tokens.values().any(has_ended)
            && let Err(error) = self.decide(Command::RemoveExpiredTokens(now_ms)).await
        {
            tracing::warn!(%error, "delegation tokens that have ended are not removed yet");
        }
    }
}

fn ends_ms(token: &DelegationTokenRecord) -> i64 {
    token.expiration_timestamp.min(token.max_timestamp)
}
