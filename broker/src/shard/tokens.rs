//! Delegation tokens: which callers may request them, and authentication with a token.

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

/// SCRAM credentials cached by token and mechanism, because they are expensive to derive and clients
/// authenticate in bursts.
pub(crate) type TokenCredentials = RefCell<HashMap<(String, Hash), Credential>>;

impl Shard {
    /// Returns the token settings if the caller may make token requests. Kafka: anonymous callers and those
    /// authenticated by a token may not.
    pub(crate) fn tokens(&self, caller: &Caller) -> Result<&DelegationTokens, ErrorCode> {
        let identity = caller.identity.borrow();
        if identity.by_token || identity.principal.is_anonymous() {
            return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
        }
        self.config.delegation_tokens.as_ref().ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)
    }

    /// Returns the id of the token whose HMAC the caller presents.
    pub(crate) fn proved_token(&self, rules: &DelegationTokens, shown: &Bytes) -> Option<String> {
        let image = self.image.borrow();
        let is_it = |id: &&String| bool::from(proof(&rules.secret, id).ct_eq(shown));
        image.security.tokens.keys().find(is_it).cloned()
    }

    /// Returns the identity and the SCRAM credential of a token, unless it has expired.
    pub(super) fn token_login(&self, id: &str, hash: Hash) -> Option<(Shown, Credential)> {
        let rules = self.config.delegation_tokens.as_ref()?;
        let image = self.image.borrow();
        let token = image.security.tokens.get(id).filter(|token| ends_ms(token) > host().wall_ms())?;
        // Authentication always yields a user, so a token of `Group:admin` must not become `User:admin`.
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

    /// Core 0 of a single node: removes expired tokens.
    pub(crate) async fn forget_tokens(self: &Rc<Self>) {
        let now_ms = host().wall_ms();
        let has_ended = |it: &DelegationTokenRecord| ends_ms(it) < now_ms;
        if self.image.borrow().security.tokens.values().any(has_ended)
            && let Err(error) = self.decide(Command::RemoveExpiredTokens(now_ms)).await
        {
            tracing::warn!(%error, "failed to remove expired delegation tokens; retrying later");
        }
    }
}

fn ends_ms(token: &DelegationTokenRecord) -> i64 {
    token.expiration_timestamp.min(token.max_timestamp)
}
