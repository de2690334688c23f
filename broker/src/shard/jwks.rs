//! The keys of identity providers, by which listeners with OAUTHBEARER judge tokens. Core 0 has them fetched, and tells every core.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::host;

use super::connections::Caller;
use super::{Shard, here};
use crate::config::sasl::OauthBearer;
use crate::promise::aside;
use crate::security::jwt::Jwks;
use crate::transport::web;

/// Of every listener that has some, by its name.
#[derive(Default)]
pub(crate) struct JwksOfListeners {
    known: RefCell<BTreeMap<String, Arc<Jwks>>>,
    /// Core 0: when each is fetched next, and how long it then waits if that fails.
    due: RefCell<BTreeMap<String, Due>>,
}

#[derive(Clone, Copy, Default)]
struct Due {
    at_ns: u64,
    pause_ms: u64,
    /// Never again before, whoever asks.
    earliest_ns: u64,
}

impl Shard {
    pub(super) fn jwks_of(&self, caller: &Caller) -> Option<Arc<Jwks>> {
        self.jwks.known.borrow().get(&*caller.listener).cloned()
    }

    /// A token names a key that is not known: the identity provider may have a new one.
    pub(super) fn want_jwks(listener: Arc<str>) {
        let hurry = move || {
            if let Some(due) = here().jwks.due.borrow_mut().get_mut(&*listener) {
                due.at_ns = due.at_ns.min(due.earliest_ns);
            }
        };
        host().send(0, Box::new(hurry));
    }

    /// Core 0: fetches what is due.
    pub(crate) async fn renew_jwks(self: &Rc<Self>) {
        for (listener, sasl) in &self.config.sasl {
            let Some(rules) = &sasl.oauthbearer else { continue };
            let due = self.jwks.due.borrow().get(listener).copied().unwrap_or_default();
            if host().now_ns() < due.at_ns {
                continue;
            }
            let (url, patience) = (rules.jwks_url.clone(), PATIENCE);
            let fetched = aside(move || web::read(&url, patience).and_then(|text| Jwks::parse(&text))).await;
            let next = due.after(fetched.is_ok(), rules, host().now_ns());
            self.jwks.due.borrow_mut().insert(listener.clone(), next);
            match fetched {
                Ok(jwks) => self.use_jwks(listener, Arc::new(jwks)).await,
                Err(error) => {
                    tracing::error!(
                        listener,
                        error,
                        "no keys of the identity provider: old ones stay, if there are any"
                    );
                }
            }
        }
    }

    async fn use_jwks(self: &Rc<Self>, listener: &str, jwks: Arc<Jwks>) {
        let listener = listener.to_owned();
        self.on_every_core(move |shard| {
            shard.jwks.known.borrow_mut().insert(listener.clone(), jwks.clone());
            Box::pin(std::future::ready(()))
        })
        .await;
    }
}

impl Due {
    fn after(self, has_worked: bool, rules: &OauthBearer, now_ns: u64) -> Self {
        let longer_ms = (self.pause_ms * 2).clamp(rules.retry_ms, rules.retry_max_ms.max(rules.retry_ms));
        let (wait_ms, pause_ms) = if has_worked { (rules.refresh_ms, 0) } else { (longer_ms, longer_ms) };
        Self {
            at_ns: now_ns + wait_ms * 1_000_000,
            pause_ms,
            earliest_ns: now_ns + rules.retry_max_ms * 1_000_000,
        }
    }
}

const PATIENCE: Duration = Duration::from_secs(10);
