//! The load generator: runs a workload against a broker and accounts for every record.
//!
//! Producers are spread over `sender` threads and consumers over `reader` threads. The calling thread
//! (`orchestrator`) creates the topics, signals the start, merges the per-second statistics and validates the
//! run.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::plan::Plan;
use crate::client::admin::{Admin, Bound};
use crate::client::batch::ProducerIdentity;
use crate::client::error::ClientError;
use crate::client::security::Security;
use crate::result::{RunResult, Second, TargetFacts};
use crate::stop::Stop;
use crate::workload::Workload;

mod cluster_view;
mod group;
#[cfg(feature = "librdkafka")]
mod librdkafka;
mod orchestrator;
mod outcome;
mod plan;
mod reader;
mod sender;
mod signals;
mod socket;
mod source;
mod tally;

/// Options of the load generator.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    /// `HOST:PORT`, several separated by commas.
    pub(crate) bootstrap: String,
    pub(crate) security: Security,
    pub(crate) target: TargetFacts,
    pub(crate) client: Client,
    /// Survives broker restarts, and reads all records back at the end.
    pub(crate) verify: bool,
    /// How long a broker may be unreachable before the run is aborted. Defaults to 15 s, or 120 s with
    /// `verify`.
    pub(crate) outage_timeout: Option<Duration>,
    /// The number of producer threads, and of consumer threads. Defaults to half of the host's cores.
    pub(crate) threads: Option<usize>,
    /// Producer threads busy-wait instead of sleeping.
    pub(crate) spin: bool,
    /// Where to write an HdrHistogram log with one interval per second.
    pub(crate) hlog: Option<PathBuf>,
    /// The command line, recorded in the result.
    pub(crate) command: Vec<String>,
    /// Stops the run early, keeping the partial results.
    pub(crate) stop: Stop,
}

/// The Kafka client that generates the load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Client {
    /// The built-in client
    #[default]
    Own,
    /// librdkafka; requires a build with the `librdkafka` feature
    Librdkafka,
}

/// Receives the progress of a run, on the thread that called [`run`].
pub(crate) trait Observer {
    /// The warm-up is over.
    fn measuring(&mut self) {}
    /// A second of the measurement window is complete.
    fn second(&mut self, _second: &Second) {}
    /// The measurement window is over. Acknowledgements and deliveries may still be outstanding.
    fn measured(&mut self) {}
}

/// An error that prevents any result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// The workload or the options are invalid.
    #[error("{0}")]
    Workload(String),
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The run failed before anything was measured.
    #[error("{0}")]
    Failed(String),
}

const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of the first request. It is short because the likely cause of a failure is a wrong address.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
/// The base timeout for new partitions to get leaders.
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);
/// Apache Kafka on a busy disk creates about a hundred partitions a second.
const CREATE_TIME_PER_PARTITION: Duration = Duration::from_millis(30);
/// File descriptors needed in addition to the connections.
const SPARE_FILE_DESCRIPTORS: u64 = 256;

/// Runs a workload. The caller fills in the result's `machine` and `broker` fields.
pub(crate) fn run(
    workload: &Workload,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<RunResult, LoadError> {
    let mut plan = Plan::new(workload, options)?;
    let mut admin = Admin::new(&plan.bootstrap, &plan.security, ADMIN_TIMEOUT);
    let topics = plan.topics.clone();
    admin.retry(plan.outage_timeout.min(FIRST_REQUEST_TIMEOUT), |admin| {
        admin.create(&topics, workload.topics.replication_factor, &workload.topics.config)
    })?;
    let prepared = prepare(&mut plan, &mut admin);
    let result = prepared.and_then(|()| orchestrator::orchestrate(plan, &mut admin, options, observer));
    // If the broker is down, the topics remain; the result already reports the outage.
    if let Err(error) = admin.retry(DELETE_TIMEOUT, |admin| admin.delete(&topics))
        && result.is_ok()
    {
        eprintln!("millstream-bench: failed to delete topics {}..: {error}", topics.names[0]);
    }
    result
}

fn prepare(plan: &mut Plan, admin: &mut Admin) -> Result<(), LoadError> {
    let timeout = CREATE_TIMEOUT + CREATE_TIME_PER_PARTITION * plan.topics.slots();
    let leaders = admin.wait_for_leaders(&plan.topics, timeout)?;
    // Wait until every leader serves requests. A leader that is not ready would reject the first records, and
    // the retries would reorder them.
    admin.retry(timeout, |admin| admin.offsets(&plan.topics, Bound::Latest))?;
    if let Some(protocol) = plan.workload.consume.group {
        let topic_ids = admin.topic_ids(&plan.topics)?;
        plan.create_groups(protocol, &topic_ids);
    }
    let produce = &plan.workload.produce;
    if produce.idempotent {
        for _ in 0..produce.producers {
            let (producer_id, epoch) = admin.retry(ADMIN_TIMEOUT, Admin::producer_id)?;
            plan.identities.push(ProducerIdentity { producer_id, epoch, base_sequence: 0 });
        }
    }
    let mut nodes = leaders;
    nodes.sort_unstable();
    nodes.dedup();
    let clients = u64::from(produce.producers) + u64::from(plan.workload.consume.consumers);
    let to_coordinators = if plan.groups.is_empty() { 0 } else { u64::from(plan.workload.consume.consumers) };
    raise_open_file_limit(clients * nodes.len() as u64 + to_coordinators + SPARE_FILE_DESCRIPTORS)
}

pub(crate) fn raise_open_file_limit(needed: u64) -> Result<(), LoadError> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    let wanted = limit.maximum.map_or(needed, |maximum| maximum.min(needed));
    let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum: limit.maximum });
    if wanted < needed || raised.is_err() {
        let why = format!("{needed} open files are needed and {wanted} are allowed: raise `ulimit -n`");
        return Err(LoadError::Workload(why));
    }
    Ok(())
}
