//! Finds the node that holds a consumer instance, and forwards requests to it.
//!
//! Both use the private Kafka request RestConsumer on the caller's own connections. Credentials therefore go
//! only to the brokers in the cluster's metadata, and the holder authenticates the user by itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::http::{Method, StatusCode};
use client::Client;
use client::admin::Target;
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};
use tokio::sync::oneshot;

use super::instances::{Key, REQUEST_TIMEOUT};
use crate::caller::{BrokerResults, Caller};
use crate::rest::call::Call;
use crate::rest::error::{RETRIABLE, RestError};
use crate::workers::Workers;

/// A forwarded poll occupies a thread while it waits.
const IN_FLIGHT_MAX: usize = 1024;
const HOLDERS_MAX: usize = 4096;
/// The holder gives up first, so that its reason reaches the client.
const RESPONSE_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(5));

pub(super) struct Forwarder {
    workers: Workers,
    /// The broker at which each instance was last found.
    holders: Mutex<BTreeMap<Key, i32>>,
}

impl Default for Forwarder {
    fn default() -> Self {
        Self { workers: Workers::for_applications(IN_FLIGHT_MAX), holders: Mutex::default() }
    }
}

impl Forwarder {
    /// Dropping the future closes the connection to the holder, which cancels the request there.
    pub(super) async fn forward(
        self: &Arc<Self>,
        call: Call,
        key: Key,
        request: RestConsumerRequest,
    ) -> Result<RestConsumerResponse, RestError> {
        let (forwarder, (waiter, _waiting)) = (self.clone(), oneshot::channel::<()>());
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        let is_cancelled = move || waiter.is_closed() || Instant::now() >= deadline;
        self.workers
            .run(move || Ok(call.run_here(|caller| forwarder.deliver(caller, &key, &request, &is_cancelled))))
            .await?
    }

    fn deliver(
        &self,
        caller: &mut Caller<'_>,
        key: &Key,
        request: &RestConsumerRequest,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<RestConsumerResponse, RestError> {
        // The entry returns only after a success. A request that may have arrived is never sent again.
        let mut known = self.holders().remove(key);
        loop {
            let holder = known.map_or_else(|| locate(caller, key), Ok)?;
            let pending = caller.client.send(holder, request, i16::MAX);
            let is_guess = known.take().is_some();
            if is_guess && pending.is_err() {
                continue;
            }
            let response: RestConsumerResponse =
                caller.client.receive_unless(holder, &pending?, is_cancelled)?;
            if is_held(key, &response)? {
                self.remember(key, holder);
                return Ok(response);
            } else if !is_guess {
                return Err(key.not_found());
            }
        }
    }

    fn remember(&self, key: &Key, holder: i32) {
        let mut holders = self.holders();
        if holders.len() >= HOLDERS_MAX {
            holders.clear();
        }
        holders.insert(key.clone(), holder);
    }

    fn holders(&self) -> MutexGuard<'_, BTreeMap<Key, i32>> {
        self.holders.lock().expect("no holder of this lock panics")
    }
}

/// A node that does not respond is left out, so that clients can replace the instances that died with it.
pub(super) fn is_taken_elsewhere(call: &Call, caller: &mut Caller<'_>, key: &Key) -> Result<bool, RestError> {
    // A node that advertises its cores as brokers responds under several ids.
    let is_other = |it: &RestConsumerResponse| it.error_code == 0 && it.node_id != call.settings().node_id;
    Ok(probe(caller, key)?.results.iter().any(|(_, response)| is_other(response)))
}

fn locate(caller: &mut Caller<'_>, key: &Key) -> Result<i32, RestError> {
    let BrokerResults { results, missing } = probe(caller, key)?;
    for (broker, response) in results {
        if is_held(key, &response)? && response.status as u16 == StatusCode::OK {
            caller.client.retry(Client::refresh_brokers)?;
            return Ok(broker);
        }
    }
    // No instance has a name that is too long for a request.
    let unknown = missing.iter().find(|it| !["unsupported", "bad_request"].contains(&&*it.code));
    Err(unknown.map_or_else(
        || key.not_found(),
        |it| {
            RestError::new(RETRIABLE, format!("the instance may be on broker {}: {}", it.broker, it.message))
        },
    ))
}

fn probe(caller: &mut Caller<'_>, key: &Key) -> Result<BrokerResults<RestConsumerResponse>, RestError> {
    let (request, (_, mut nodes)) = (key.request(Method::HEAD.as_str()), caller.client.retry(Client::nodes)?);
    nodes.retain(|node| !node.is_fenced);
    Ok(caller.each_of(&nodes, |client, node| client.request(Target::Node(node), &request, i16::MAX)))
}

fn is_held(key: &Key, response: &RestConsumerResponse) -> Result<bool, ClientError> {
    match ErrorCode(response.error_code) {
        ErrorCode::RESOURCE_NOT_FOUND => Ok(false),
        code => ClientError::check(code.0, None, || format!("group {}", key.group)).map(|()| true),
    }
}
