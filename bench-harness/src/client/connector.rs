//! A background thread that looks up leaders and opens connections for threads that must not block, so that
//! an unresponsive broker does not delay the send schedule.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use super::admin::{Admin, Bound, TopicSet};
use super::connection::{self, SupportedVersions};
use super::error::ClientError;
use super::security::Security;
use super::stream::Stream;

/// The timeout of a lookup or a connection attempt, after which the caller retries.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) enum ConnectorTask {
    Leaders,
    /// Opens a connection to a node. The result carries the same ticket.
    Connect {
        ticket: u64,
        node: i32,
    },
    /// Opens a connection to a group's coordinator.
    ConnectToCoordinator {
        ticket: u64,
        group: String,
    },
    Bounds {
        ticket: u64,
    },
}

#[derive(Debug)]
pub(crate) enum ConnectorResult {
    /// The leader of each slot.
    Leaders(Vec<Option<i32>>),
    Connected {
        ticket: u64,
        connection: Result<OpenConnection, ClientError>,
    },
    /// Earliest and latest offsets by slot.
    Bounds {
        ticket: u64,
        bounds: Result<(Vec<i64>, Vec<i64>), ClientError>,
    },
    /// The leader lookup failed.
    LeaderLookupFailed(ClientError),
}

/// A newly opened connection and the broker's API versions.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    pub(crate) stream: Stream,
    pub(crate) versions: SupportedVersions,
}

/// The handle for submitting tasks to the connector thread and polling their results.
#[derive(Debug)]
pub(crate) struct Connector {
    tasks: Sender<ConnectorTask>,
    results: Receiver<ConnectorResult>,
    /// The number of tasks whose result has not been polled yet.
    pub(crate) pending: usize,
}

impl Connector {
    pub(crate) fn spawn(bootstrap: &str, security: &Security, topics: TopicSet) -> Self {
        let (tasks, inbox) = channel();
        let (outbox, results) = channel();
        let admin = Admin::new(bootstrap, security, TIMEOUT);
        // The thread exits when the task sender is dropped.
        thread::spawn(move || run(admin, &topics, &inbox, &outbox));
        Self { tasks, results, pending: 0 }
    }

    pub(crate) fn submit(&mut self, task: ConnectorTask) {
        self.tasks.send(task).expect("the connector thread runs until its task sender is dropped");
        self.pending += 1;
    }

    pub(crate) fn results(&mut self) -> Option<ConnectorResult> {
        if self.pending == 0 {
            return None;
        }
        let results = self.results.try_recv().ok()?;
        self.pending -= 1;
        Some(results)
    }
}

fn run(
    mut admin: Admin,
    topics: &TopicSet,
    inbox: &Receiver<ConnectorTask>,
    outbox: &Sender<ConnectorResult>,
) {
    // Cache each node's API versions, instead of requesting them on each of thousands of connections.
    let mut nodes: BTreeMap<i32, (String, SupportedVersions)> = BTreeMap::new();
    for task in inbox {
        let result = match task {
            ConnectorTask::Leaders => match admin.leaders(topics) {
                Ok(leaders) => {
                    nodes.clear();
                    ConnectorResult::Leaders(leaders)
                }
                Err(error) => ConnectorResult::LeaderLookupFailed(error),
            },
            ConnectorTask::Connect { ticket, node } => ConnectorResult::Connected {
                ticket,
                connection: connect_to_node(&mut admin, &mut nodes, node),
            },
            ConnectorTask::ConnectToCoordinator { ticket, group } => {
                let node = admin.coordinators(&[group]).map(|nodes| nodes[0]);
                ConnectorResult::Connected {
                    ticket,
                    connection: node.and_then(|node| connect_to_node(&mut admin, &mut nodes, node)),
                }
            }
            ConnectorTask::Bounds { ticket } => {
                let earliest = admin.offsets(topics, Bound::Earliest);
                let bounds = earliest.and_then(|earliest| {
                    admin.offsets(topics, Bound::Latest).map(|latest| (earliest, latest))
                });
                ConnectorResult::Bounds { ticket, bounds }
            }
        };
        if outbox.send(result).is_err() {
            return;
        }
    }
}

fn connect_to_node(
    admin: &mut Admin,
    nodes: &mut BTreeMap<i32, (String, SupportedVersions)>,
    node: i32,
) -> Result<OpenConnection, ClientError> {
    let (address, versions) = match nodes.entry(node) {
        Entry::Occupied(known) => known.get().clone(),
        Entry::Vacant(place) => place.insert(admin.node(node)?).clone(),
    };
    match connection::connect(&address, admin.security(), TIMEOUT) {
        Ok(stream) => Ok(OpenConnection { stream, versions }),
        Err(error) => {
            admin.disconnect(&address);
            nodes.remove(&node);
            Err(error)
        }
    }
}
