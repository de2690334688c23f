//! Queries all brokers in parallel, so that one that is slow or down only leaves a gap in the view.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may use threads")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{slice, thread};

use client::admin::Client;
use client::admin::cluster::Node;
use client::error::ClientError;
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse};

use super::groups;
use super::snapshot::{Rows, Snapshot, View};

/// Longer than a broker waits for a core that is stuck.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of each core's partitions and clients are shown.
const BUSIEST_PER_CORE: i32 = 10;

pub(super) struct Sampler {
    client: Client,
    /// A client for each broker, by address.
    brokers: BTreeMap<String, Client>,
    /// With `core_nodes`, the node IDs that lead to a broker which is queried under another ID.
    aliases: BTreeSet<i32>,
}

impl Sampler {
    pub(super) fn new(client: Client) -> Self {
        Self { client, brokers: BTreeMap::new(), aliases: BTreeSet::new() }
    }

    pub(super) fn sample(&mut self, view: View) -> Result<Snapshot, ClientError> {
        let mut problems = Vec::new();
        let nothing = DescribeActivityRequest {
            topics: Some(Vec::new()),
            partition_topics: Some(Vec::new()),
            ..DescribeActivityRequest::default()
        };
        let rows = match view {
            View::Cores => {
                let (max_partitions, max_clients) = (BUSIEST_PER_CORE, BUSIEST_PER_CORE);
                let request = DescribeActivityRequest { max_partitions, max_clients, ..nothing };
                let brokers = self.activity(&request, &mut problems)?;
                if brokers.iter().any(|broker| broker.cores.is_empty()) {
                    problems.push("cores and clients need the Describe permission on the cluster".to_owned());
                }
                Rows::of_cores(brokers)
            }
            View::Topics => {
                let request = DescribeActivityRequest { topics: None, ..nothing };
                Rows::of_topics(self.activity(&request, &mut problems)?)
            }
            View::Groups => {
                let listed = self.each_broker(&BTreeSet::new(), groups::of_coordinator, &mut problems)?;
                let listed = listed.into_iter().flat_map(|(_, groups)| groups).collect();
                Rows::Groups { groups: groups::with_lag(&mut self.client, listed, &mut problems)? }
            }
        };
        Ok(Snapshot::new(rows, problems))
    }

    fn activity(
        &mut self,
        request: &DescribeActivityRequest,
        problems: &mut Vec<String>,
    ) -> Result<Vec<DescribeActivityResponse>, ClientError> {
        let query = |client: &mut Client, node: i32| client.activity_of(node, request);
        let mut by_broker = BTreeMap::new();
        for (node, response) in self.each_broker(&self.aliases.clone(), query, problems)? {
            if by_broker.insert(response.node_id, response).is_some() {
                self.aliases.insert(node);
            }
        }
        Ok(by_broker.into_values().collect())
    }

    fn each_broker<T: Send>(
        &mut self,
        skipped: &BTreeSet<i32>,
        query: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
        problems: &mut Vec<String>,
    ) -> Result<Vec<(i32, T)>, ClientError> {
        let (_, nodes) = self.client.retry(Client::nodes)?;
        let (fenced, running): (Vec<_>, Vec<_>) =
            nodes.into_iter().filter(|node| !skipped.contains(&node.id)).partition(|node| node.is_fenced);
        problems.extend(fenced.iter().map(|node| format!("broker {} is down", node.id)));
        let (mut idle, mut results, query) = (std::mem::take(&mut self.brokers), Vec::new(), &query);
        thread::scope(|scope| {
            let start = |node: &Node| {
                let (id, client) = (node.id, idle.remove(&node.address));
                let mut client =
                    client.unwrap_or_else(|| self.client.fork(slice::from_ref(node), BROKER_TIMEOUT));
                scope.spawn(move || (query(&mut client, id), client))
            };
            let threads: Vec<_> = running.iter().map(start).collect();
            for (node, thread) in running.iter().zip(threads) {
                let (result, client) = thread.join().expect("a query does not panic");
                self.brokers.insert(node.address.clone(), client);
                match result {
                    Ok(result) => results.push((node.id, result)),
                    Err(ClientError::Unsupported { .. }) => {
                        problems.push(format!("broker {} does not support this view", node.id));
                    }
                    Err(error) => problems.push(format!("broker {}: {error}", node.id)),
                }
            }
        });
        Ok(results)
    }
}
