//! What a handler acts through: Kafka connections that are authenticated as the user who sent the request.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{io, slice, thread};

use client::Client;
use client::admin::cluster::Node;
use client::error::ClientError;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cache::Cache;
use crate::error::ApiError;

/// How many brokers one request queries at a time.
const PARALLEL_BROKERS_MAX: usize = 16;
/// The timeout of a request that goes to every broker.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a broker that timed out is left out, so that it does not delay every request.
const SLOW_BROKER_BACKOFF: Duration = Duration::from_secs(5);

pub(crate) struct Caller<'a> {
    pub(crate) client: &'a mut Client,
    pub(crate) cache: &'a Cache,
    /// Clients with a short timeout, by the ID and the address of their broker.
    pub(crate) quick_clients: &'a mut BTreeMap<String, Client>,
}

/// The results of a query of every broker. Both lists are sorted by node ID.
pub(crate) struct BrokerResults<T> {
    pub(crate) results: Vec<(i32, T)>,
    pub(crate) missing: Vec<MissingBroker>,
}

/// A broker whose share is not included in a response.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct MissingBroker {
    pub(crate) broker: i32,
    /// `down`, `timed_out`, `unsupported` (Apache Kafka), or the code of another error.
    pub(crate) code: String,
    pub(crate) message: String,
}

impl Caller<'_> {
    /// Returns this user's cached value for `key`, or computes it and keeps it for `lifetime`.
    pub(crate) fn cached<T: Any + Send + Sync>(
        &mut self,
        key: &str,
        lifetime: Duration,
        compute: impl FnOnce(&mut Self) -> Result<T, ApiError>,
    ) -> Result<Arc<T>, ApiError> {
        if let Some(value) = self.cache.get(key) {
            return Ok(value);
        }
        let value = Arc::new(compute(self)?);
        self.cache.put(key, value.clone(), lifetime);
        Ok(value)
    }

    /// A client of this node with a short timeout, for requests that wait while there is no controller.
    pub(crate) fn quick_client(&mut self) -> &mut Client {
        self.quick_clients.entry(String::new()).or_insert_with(|| self.client.fork(&[], BROKER_TIMEOUT))
    }

    /// Runs `query` for every broker in parallel, with a short timeout. A broker that is down, slow or
    /// refuses the query is reported as missing. `query` gets the node ID to send its requests to.
    pub(crate) fn each_broker<T: Send>(
        &mut self,
        query: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
    ) -> Result<BrokerResults<T>, ApiError> {
        let (_, nodes) = self.client.retry(Client::nodes)?;
        Ok(self.each_of(&nodes, query))
    }

    /// Like [`Self::each_broker`], for the given brokers.
    pub(crate) fn each_of<T: Send>(
        &mut self,
        nodes: &[Node],
        query: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
    ) -> BrokerResults<T> {
        let mut all = BrokerResults { results: Vec::new(), missing: Vec::new() };
        for nodes in nodes.chunks(PARALLEL_BROKERS_MAX) {
            let mut clients: Vec<_> =
                nodes.iter().map(|it| self.quick_clients.remove(&client_key(it))).collect();
            let (origin, cache) = (&*self.client, self.cache);
            let run =
                |node: &Node, client: &mut Option<Client>| query_broker(origin, cache, node, client, &query);
            let results = in_parallel(nodes.iter().zip(&mut clients).collect(), |(node, it)| run(node, it));
            for ((node, client), result) in nodes.iter().zip(clients).zip(results) {
                self.quick_clients.extend(client.map(|client| (client_key(node), client)));
                match result {
                    Ok(result) => all.results.push((node.id, result)),
                    Err(ApiError { code, message, .. }) => {
                        all.missing.push(MissingBroker { broker: node.id, code, message });
                    }
                }
            }
        }
        all
    }
}

fn client_key(node: &Node) -> String {
    format!("{} {}", node.id, node.address)
}

fn query_broker<T>(
    origin: &Client,
    cache: &Cache,
    node: &Node,
    slot: &mut Option<Client>,
    query: &impl Fn(&mut Client, i32) -> Result<T, ClientError>,
) -> Result<T, ApiError> {
    let down = |message| ApiError { code: "down".to_owned(), ..ApiError::unavailable(message) };
    if node.is_fenced {
        return Err(down(format!("broker {} is down", node.id)));
    }
    let key = format!("slow broker {}", node.id);
    if let Some(error) = cache.get::<ApiError>(&key) {
        return Err((*error).clone());
    }
    let client = slot.get_or_insert_with(|| origin.fork(slice::from_ref(node), BROKER_TIMEOUT));
    query(client, node.id).map_err(|error| {
        let is_slow = match &error {
            ClientError::Unreachable { source, .. } => source.kind() == io::ErrorKind::TimedOut,
            error => matches!(error, ClientError::TimedOut { .. }),
        };
        let error = match error {
            ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => down(error.to_string()),
            error => error.into(),
        };
        if is_slow {
            cache.put(&key, Arc::new(error.clone()), SLOW_BROKER_BACKOFF);
        }
        error
    })
}

/// Runs `job` for each input on a thread of its own, except for the last, which runs on this one.
fn in_parallel<I: Send, T: Send>(
    mut inputs: Vec<I>,
    job: impl Fn(I) -> Result<T, ApiError> + Sync,
) -> Vec<Result<T, ApiError>> {
    let (last, job) = (inputs.pop(), &job);
    thread::scope(|scope| {
        let spawn = |input| thread::Builder::new().spawn_scoped(scope, move || job(input));
        let threads: Vec<_> = inputs.into_iter().map(spawn).collect();
        let last = last.map(job);
        let joined = threads.into_iter().map(|thread| match thread {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(error) => Err(ApiError::unavailable(format!("cannot start a thread: {error}"))),
        });
        joined.chain(last).collect()
    })
}
