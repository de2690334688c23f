//! The identity providers' key sets (JWKS), with which OAUTHBEARER listeners validate tokens. Core 0 fetches
//! them and sends them to every core.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use protocol::backoff::Backoff;
use reactor::{Pool, host};

use super::Auth;
use crate::connections::Caller;
use crate::mailbox;
use reactor::log_limit::LogLimit;
use reactor::offload::offload_to;
use security::sasl::jwt::Jwks;
use security::sasl::settings::OauthBearer;
use security::web;

/// The key set of each OAUTHBEARER listener, by listener name.
#[derive(Default)]
pub(crate) struct JwksCache {
    by_listener: RefCell<BTreeMap<String, Arc<Jwks>>>,
    /// Core 0 only: when each key set is fetched next, and the backoff after a failure.
    due: RefCell<BTreeMap<String, RefreshSchedule>>,
    failure_logs: RefCell<BTreeMap<String, LogLimit>>,
}

#[derive(Clone, Copy, Default)]
struct RefreshSchedule {
    at_ns: u64,
    retries: u32,
    /// The earliest time of the next fetch, even if a token requests a refresh.
    earliest_ns: u64,
}

impl Auth {
    pub(super) fn jwks_of(&self, caller: &Caller) -> Option<Arc<Jwks>> {
        self.jwks.by_listener.borrow().get(&*caller.listener).cloned()
    }

    /// Requests an early refresh, because a token names an unknown key and the identity provider may have a
    /// new one.
    pub(super) fn request_jwks_refresh(listener: Arc<str>) {
        let reschedule = move || {
            if let Some(due) = mailbox::local::<Self>().jwks.due.borrow_mut().get_mut(&*listener) {
                due.at_ns = due.at_ns.min(due.earliest_ns);
            }
        };
        host().send(0, Box::new(reschedule));
    }

    /// Core 0 only: fetches the key sets that are due.
    pub(crate) async fn refresh_jwks(self: &Rc<Self>) {
        for (listener, sasl) in &self.context.config.sasl {
            let Some(oauth) = &sasl.oauthbearer else { continue };
            let due = self.jwks.due.borrow().get(listener).copied().unwrap_or_default();
            if host().now_ns() < due.at_ns {
                continue;
            }
            let fetched = self.fetch_jwks(listener, oauth).await;
            let now_ns = host().now_ns();
            self.jwks.due.borrow_mut().insert(listener.clone(), due.after(fetched.is_ok(), oauth, now_ns));
            let Err(error) = fetched else {
                if self.jwks.failure_logs.borrow_mut().remove(listener).is_some() {
                    tracing::info!(listener, "loaded the identity provider's keys");
                }
                continue;
            };
            self.context.metrics.auth.jwks_failures.add(1);
            let admitted =
                self.jwks.failure_logs.borrow_mut().entry(listener.clone()).or_default().admit(now_ns);
            if let Some(suppressed) = admitted {
                tracing::error!(
                    listener,
                    error,
                    suppressed,
                    "failed to load the identity provider's keys; retrying"
                );
            }
        }
    }

    /// Fetches and installs a key set. Earlier keys stay in use only if the fetch fails; an empty set revokes
    /// them.
    async fn fetch_jwks(self: &Rc<Self>, listener: &str, oauth: &OauthBearer) -> Result<(), String> {
        let (url, https) = (oauth.jwks_url.clone(), oauth.https.clone());
        let jwks = Arc::new(
            offload_to(Pool::Lookup, move || Jwks::parse(web::read(&url, &https, FETCH_TIMEOUT)?.as_bytes()))
                .await?,
        );
        self.install_jwks(listener, jwks.clone()).await;
        jwks.check_usable()
    }

    async fn install_jwks(self: &Rc<Self>, listener: &str, jwks: Arc<Jwks>) {
        let listener = listener.to_owned();
        self.context
            .mailbox
            .on_every_core(move |auth: &Rc<Self>| {
                auth.jwks.by_listener.borrow_mut().insert(listener.clone(), jwks.clone());
                Box::pin(std::future::ready(()))
            })
            .await;
    }
}

impl RefreshSchedule {
    fn after(self, succeeded: bool, oauth: &OauthBearer, now_ns: u64) -> Self {
        let backoff = Backoff::from_millis(oauth.retry_ms, oauth.retry_max_ms.max(oauth.retry_ms));
        let (wait_ms, retries) = match succeeded {
            true => (oauth.refresh_ms, 0),
            false => (backoff.delay(self.retries, 0).as_millis() as u64, self.retries.saturating_add(1)),
        };
        Self {
            at_ns: now_ns.saturating_add(wait_ms.saturating_mul(1_000_000)),
            retries,
            earliest_ns: now_ns.saturating_add(oauth.retry_max_ms.saturating_mul(1_000_000)),
        }
    }
}

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
