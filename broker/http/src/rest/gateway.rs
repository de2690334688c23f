//! The state of one gateway's port: who is admitted, and the threads and the memory that requests share.

use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, HeaderValue, header};
use fairness::{Budget, Name, Owner, Scheduler};

use super::cors;
use super::error::RestError;
use super::usage::Responses;
use crate::authentication::{self, Credentials};
use crate::delivery::{Delivery, response_budget};
use crate::error::ApiError;
use crate::guards;
use crate::sessions::{Identity, Key, Sessions};
use crate::user::{Connector, Upstream, User};
use crate::workers::Workers;

/// Clients that are not authenticated yet have workers of their own, so they cannot keep out the others.
const SIGN_IN_WORKERS_MAX: usize = 8;
const SESSIONS_MAX: usize = 4096;
/// Every instance of an application may have a token of its own.
const SESSIONS_PER_USER_MAX: usize = 1024;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

pub struct GatewaySettings {
    pub node_id: i32,
    /// The `host:port` at which clients reach this node's port without a load balancer.
    pub address: String,
    /// The names of this server, besides `localhost` and IP addresses.
    pub own_hosts: Vec<String>,
    /// Further names. These may be a reverse proxy's, and so appear in `Origin` but not in `Host`.
    pub public_hosts: Vec<String>,
    /// The other sites whose pages may call this server.
    pub origins: Vec<String>,
    pub is_loopback: bool,
    pub uses_tls: bool,
    pub limits: Limits,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Workers mostly wait for brokers.
    pub workers: usize,
    pub memory_bytes: usize,
    /// Replaces `memory_bytes` for one request at a time.
    pub memory_bytes_max: usize,
    /// The memory for unsent pages of records, and as much again for other responses.
    pub response_bytes: usize,
    pub converters: usize,
    pub consumers: usize,
    pub partition_reads: usize,
}

pub(super) struct Gateway {
    pub(super) settings: GatewaySettings,
    pub(super) connector: Connector,
    pub(super) delivery: Delivery,
    /// The bytes of large request bodies, and of the records that are made of them.
    pub(super) memory: Budget,
    pub(super) schema_memory: Budget,
    /// Pages of records. Apart from `delivery`, or slow consumers would make the responses to producers fail.
    pub(super) page_memory: Budget,
    large_batch: Mutex<()>,
    pub(super) consumers: Budget,
    pub(super) partition_reads: Budget,
    pub(super) worker_slots: Scheduler,
    pub(super) converters: Scheduler,
    pub(super) responses: Responses,
    /// Everybody, if the listener has no authentication.
    anonymous: Option<Arc<User>>,
    sessions: Mutex<Sessions>,
    workers: Workers,
    sign_in_workers: Workers,
    expiry_task: Once,
}

impl Gateway {
    pub(super) fn new(settings: GatewaySettings, upstream: Upstream) -> Self {
        let limits = settings.limits;
        Self {
            settings,
            anonymous: upstream.anonymous_user(),
            connector: Connector::new(upstream, limits.workers),
            workers: Workers::for_applications(limits.workers),
            delivery: Delivery::new(limits.response_bytes),
            memory: Budget::with_overdraft(limits.memory_bytes, limits.memory_bytes_max),
            schema_memory: Budget::with_overdraft(limits.memory_bytes, limits.memory_bytes_max),
            page_memory: response_budget(limits.response_bytes),
            large_batch: Mutex::default(),
            consumers: Budget::new(limits.consumers),
            partition_reads: Budget::new(limits.partition_reads),
            worker_slots: Scheduler::new(limits.workers),
            converters: Scheduler::preemptive(limits.converters),
            responses: Responses::default(),
            sessions: Mutex::new(Sessions::new(SESSIONS_MAX, SESSIONS_PER_USER_MAX)),
            sign_in_workers: Workers::for_applications(SIGN_IN_WORKERS_MAX),
            expiry_task: Once::new(),
        }
    }

    /// Returns the user of a request. Verified credentials start a session, so that the next request with
    /// them reuses the connections.
    pub(super) async fn admit(self: &Arc<Self>, headers: &HeaderMap) -> Result<Arc<User>, RestError> {
        // An unused gateway has no timer.
        self.expiry_task.call_once(|| drop(tokio::spawn(self.clone().expire_periodically())));
        self.check_site(headers)?;
        if let Some(anonymous) = &self.anonymous {
            return Ok(anonymous.clone());
        }
        let missing = || ApiError::unauthenticated("send Basic or Bearer credentials");
        let key = Key::of_headers(headers).ok_or_else(missing)?;
        // Some handlers use no new connection, and so would never notice revoked credentials.
        if let Some(user) = self.session(key).filter(|user| user.is_recently_verified()) {
            return Ok(user);
        }
        let (gateway, credentials) = (self.clone(), Credentials::of_headers(headers).ok_or_else(missing)?);
        let verify = move || gateway.verify(key, &credentials);
        Ok(match self.session(key) {
            Some(user) => self.run(self.owner(&user, ""), verify).await?,
            None => self.sign_in_workers.run(verify).await?,
        })
    }

    /// Tokens that name no user count as one.
    pub(super) fn owner(&self, user: &User, resource: &str) -> Owner {
        let user = self.anonymous.is_none().then(|| Name::of(user.name.as_deref().unwrap_or_default()));
        Owner { user, resource: Name::of(resource) }
    }

    /// Runs a job on a worker. A user or a topic whose jobs are slow cannot occupy all workers.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        owner: Owner,
        job: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.workers.run_in_turn(self.worker_slots.enqueue(owner), job).await
    }

    /// Waits until no other reader is decompressing an unusually large batch.
    pub(super) fn lock_large_batch(&self) -> MutexGuard<'_, ()> {
        self.large_batch.lock().expect("no holder of this lock panics")
    }

    /// Names the ways to authenticate, for a response with status 401.
    pub(super) fn add_challenges(&self, headers: &mut HeaderMap) {
        for method in authentication::methods(&self.connector.upstream.mechanisms) {
            let challenge = match method {
                authentication::PASSWORD => "Basic realm=\"millstream\", charset=\"UTF-8\"",
                _ => "Bearer realm=\"millstream\"",
            };
            headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }

    /// DNS rebinding gains nothing where credentials are required. Elsewhere, applications reach a public
    /// port by service names that the broker cannot know, so only browsers are held to the known names.
    fn check_site(&self, headers: &HeaderMap) -> Result<(), RestError> {
        let GatewaySettings { own_hosts, public_hosts, origins, is_loopback, .. } = &self.settings;
        if guards::is_cross_site(headers, public_hosts) && cors::allowed_origin(headers, origins).is_none() {
            let message = "requests from other sites are not accepted; a reverse proxy's name belongs in \
                           `gateway_hosts`, and another site in `gateway_origins`";
            return Err(RestError::new(403, message));
        }
        let host = guards::host(headers);
        let is_checked = self.anonymous.is_some() && (*is_loopback || guards::is_from_browser(headers));
        if is_checked && guards::is_public_name(host) && !guards::is_known(host, &[own_hosts, public_hosts]) {
            let message = format!("the host name `{host}` is not accepted; add it to `gateway_hosts`");
            return Err(RestError::new(403, message));
        }
        Ok(())
    }

    /// Blocks. Of many clients that start at once with the same credentials, most find a session by now.
    fn verify(&self, key: Key, credentials: &Credentials) -> Result<Arc<User>, ApiError> {
        if let Some(user) = self.session(key) {
            match user.read(&self.connector, |_| Ok(())) {
                Err(error) if error.status.is_client_error() => drop(self.sessions().end(key)),
                verified => return verified.map(|()| user),
            }
        }
        let user = Arc::new(credentials.verify(&self.connector)?);
        self.sessions().start(key, Identity::Fixed(user.clone()), Instant::now());
        Ok(user)
    }

    async fn expire_periodically(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let users = self.sessions().expire(Instant::now());
            users.iter().chain(&self.anonymous).for_each(|user| user.close_expired());
        }
    }

    fn session(&self, key: Key) -> Option<Arc<User>> {
        self.sessions().find(key, Instant::now()).map(|identity| identity.last_user())
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().expect("no holder of this lock panics")
    }
}
