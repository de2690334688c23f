//! Queries all brokers in parallel, so that one that is slow or down only leaves a gap in the view.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may use threads")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{slice, thread};

use client::Client;
use client::admin::cluster::Node;
use client::admin::core_events::{self, RecordedEvent};
use client::admin::slow_requests::SlowRequests;
use client::error::ClientError;
use client::omissions::{OmissionReason, Omissions};
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse, DescribeSlowRequestsRequest};

use super::groups::{self, Groups};
use super::snapshot::{GroupRow, Rows, Snapshot, View};

/// Longer than a broker waits for a core that is stuck.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of each core's partitions and clients are shown.
const BUSIEST_PER_CORE: i32 = 10;
pub(super) const SLOW_REQUESTS: u8 = 50;

pub(super) struct Sampler {
    bootstrap: Client,
    /// A client for each broker that responded last time, by address.
    brokers: BTreeMap<String, Client>,
    /// With `core_nodes`, the node IDs that lead to a broker which is queried under another ID.
    aliases: BTreeSet<i32>,
    slow_query: DescribeSlowRequestsRequest,
}

impl Sampler {
    pub(super) fn new(bootstrap: Client, slow_query: DescribeSlowRequestsRequest) -> Self {
        Self { bootstrap, brokers: BTreeMap::new(), aliases: BTreeSet::new(), slow_query }
    }

    pub(super) fn sample(&mut self, view: View) -> Result<Snapshot, ClientError> {
        let mut omissions = Omissions::default();
        let nothing = DescribeActivityRequest {
            topics: Some(Vec::new()),
            partition_topics: Some(Vec::new()),
            ..DescribeActivityRequest::default()
        };
        let rows = match view {
            View::Cores => {
                let (max_partitions, max_clients) = (BUSIEST_PER_CORE, BUSIEST_PER_CORE);
                let request = DescribeActivityRequest { max_partitions, max_clients, ..nothing };
                let brokers = self.activity(&request, &mut omissions)?;
                if brokers.iter().any(|broker| broker.cores.is_empty()) {
                    omissions.add(
                        OmissionReason::Denied,
                        "cores and clients need the Describe permission on the cluster",
                    );
                }
                Rows::of_cores(brokers)
            }
            View::Topics => {
                let request = DescribeActivityRequest { topics: None, ..nothing };
                Rows::of_topics(self.activity(&request, &mut omissions)?)
            }
            View::Slow => Rows::Slow(self.slow_requests(&mut omissions)?),
            View::Events => Rows::Events { events: self.events(&mut omissions)? },
            View::Groups => Rows::Groups { groups: self.groups(&mut omissions)? },
        };
        Ok(Snapshot::new(rows, omissions))
    }

    fn activity(
        &mut self,
        request: &DescribeActivityRequest,
        omissions: &mut Omissions,
    ) -> Result<Vec<DescribeActivityResponse>, ClientError> {
        let brokers =
            self.query_brokers(|client, node| client.activity_of(node, request), |it| it.node_id, omissions)?;
        for broker in &brokers {
            let stuck = broker.cores.iter().filter(|it| !it.is_responsive);
            stuck.for_each(|it| add_unresponsive(broker.node_id, it.core, omissions));
        }
        Ok(brokers)
    }

    fn slow_requests(&mut self, omissions: &mut Omissions) -> Result<SlowRequests, ClientError> {
        let request = self.slow_query.clone();
        let brokers = self.query_brokers(
            |client, node| client.slow_requests_of(node, &request),
            |it| it.node_id,
            omissions,
        )?;
        let slowest = SlowRequests::merge(brokers, SLOW_REQUESTS);
        slowest.unresponsive_cores.iter().for_each(|it| add_unresponsive(it.broker, it.core, omissions));
        Ok(slowest)
    }

    fn events(&mut self, omissions: &mut Omissions) -> Result<Vec<RecordedEvent>, ClientError> {
        let since_ms = self.slow_query.since_ms;
        let query = |client: &mut Client, node| client.core_events_of(node, since_ms);
        let brokers = self.query_brokers(query, |it| it.node_id, omissions)?;
        Ok(core_events::merge(brokers, omissions))
    }

    /// Returns one response per broker, in the order of their IDs.
    fn query_brokers<T: Send>(
        &mut self,
        query: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
        broker_of: fn(&T) -> i32,
        omissions: &mut Omissions,
    ) -> Result<Vec<T>, ClientError> {
        let mut nodes = self.running_nodes(omissions)?;
        nodes.retain(|node| !self.aliases.contains(&node.id));
        let mut by_broker = BTreeMap::new();
        for (node, response) in self.query_each(&nodes, query, omissions) {
            if by_broker.insert(broker_of(&response), response).is_some() {
                self.aliases.insert(node);
            }
        }
        Ok(by_broker.into_values().collect())
    }

    /// Order: the log ends are read after the committed offsets, so that no lag is negative.
    fn groups(&mut self, omissions: &mut Omissions) -> Result<Vec<GroupRow>, ClientError> {
        let mut nodes = self.running_nodes(omissions)?;
        let listed = self.query_each(&nodes, groups::of_coordinator, omissions);
        nodes.retain(|node| listed.iter().any(|(id, _)| *id == node.id));
        // With `core_nodes`, or while its coordinator changes, several nodes list a group.
        let listed: Groups = listed.into_iter().flat_map(|(_, groups)| groups).collect();
        let topics = self.query_any(|client| groups::consumed_topics(client, &listed))?;
        let logs = self.query_each(&nodes, |client, node| groups::logs(client, node, &topics), omissions);
        let logs = logs.into_iter().flat_map(|(_, logs)| logs).collect();
        Ok(groups::with_lag(listed, &topics, &logs, omissions))
    }

    fn running_nodes(&mut self, omissions: &mut Omissions) -> Result<Vec<Node>, ClientError> {
        let (_, nodes) = self.query_any(Client::nodes)?;
        let (fenced, running): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.is_fenced);
        fenced
            .iter()
            .for_each(|it| omissions.add(OmissionReason::Unavailable, format!("broker {} is down", it.id)));
        self.brokers.retain(|address, _| running.iter().any(|node| node.address == *address));
        Ok(running)
    }

    /// Prefers the brokers that responded last time, so that the view outlives the bootstrap broker.
    fn query_any<T>(
        &mut self,
        query: impl Fn(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        while let Some(mut broker) = self.brokers.first_entry() {
            match query(broker.get_mut()) {
                Ok(result) => return Ok(result),
                Err(_) => _ = broker.remove(),
            }
        }
        self.bootstrap.retry(query)
    }

    fn query_each<T: Send>(
        &mut self,
        nodes: &[Node],
        query: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
        omissions: &mut Omissions,
    ) -> Vec<(i32, T)> {
        let (mut results, query) = (Vec::new(), &query);
        thread::scope(|scope| {
            let start = |node: &Node| {
                let (id, client) = (node.id, self.brokers.remove(&node.address));
                let mut client =
                    client.unwrap_or_else(|| self.bootstrap.fork(slice::from_ref(node), BROKER_TIMEOUT));
                scope.spawn(move || (query(&mut client, id), client))
            };
            let threads: Vec<_> = nodes.iter().map(start).collect();
            for (node, thread) in nodes.iter().zip(threads) {
                let (result, client) = thread.join().expect("a query does not panic");
                if !result.as_ref().is_err_and(ClientError::is_retriable) {
                    self.brokers.insert(node.address.clone(), client);
                }
                match result {
                    Ok(result) => results.push((node.id, result)),
                    Err(ClientError::Unsupported { .. }) => {
                        omissions.add(
                            OmissionReason::Unavailable,
                            format!("broker {} does not support this view", node.id),
                        );
                    }
                    Err(error) => {
                        omissions.add(OmissionReason::of(&error), format!("broker {}: {error}", node.id))
                    }
                }
            }
        });
        results
    }
}

fn add_unresponsive(broker: i32, core: i32, omissions: &mut Omissions) {
    omissions.add(OmissionReason::Unavailable, format!("core {core} of broker {broker} does not respond"));
}
