//! Authentication and authorization: TLS keys, SASL, delegation tokens, ACLs and the audit log.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use client::peer::ClientKey;

use crate::context::CoreContext;

pub(crate) mod authorization;
mod delegation_tokens;
mod jwks;
mod sasl;
pub(crate) mod tls_keys;

use authorization::audit::Audit;
use delegation_tokens::TokenCredentials;
use jwks::JwksCache;
use tls_keys::TlsKeys;

/// One core's keys and caches for authenticating and authorizing clients.
pub(crate) struct Auth {
    context: Rc<CoreContext>,
    pub(crate) tls_keys: RefCell<TlsKeys>,
    /// The TLS keys for outgoing connections to brokers and controllers.
    client_keys: Vec<ClientKey>,
    jwks: JwksCache,
    token_credentials: TokenCredentials,
    audit: Rc<Audit>,
    /// The metadata has stopped advancing, so its ACLs may have been revoked.
    is_metadata_stale: Cell<bool>,
}

impl Auth {
    pub(crate) fn new(context: Rc<CoreContext>, tls_keys: TlsKeys, client_keys: Vec<ClientKey>) -> Self {
        let (jwks, token_credentials, audit, is_metadata_stale) = Default::default();
        let tls_keys = RefCell::new(tls_keys);
        Self { context, tls_keys, client_keys, jwks, token_credentials, audit, is_metadata_stale }
    }

    pub(crate) fn is_metadata_stale(&self) -> bool {
        self.is_metadata_stale.get()
    }

    /// Returns whether that is a change.
    pub(crate) fn set_metadata_stale(&self, is_stale: bool) -> bool {
        self.is_metadata_stale.replace(is_stale) != is_stale
    }
}
