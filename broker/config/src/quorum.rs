//! The settings of the controller quorum, and of the timers of its active controller.

use std::time::Duration;

use protocol::node::Address;

use super::keys::*;
use super::values::{Problem, Values};

/// Kafka's `controller.quorum.*` settings, and those that only the active controller uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `controller.quorum.voters`. A voter set in the metadata log takes precedence.
    pub static_voters: Vec<(i32, Address)>,
    /// `controller.quorum.bootstrap.servers`, or else the addresses of the static voters.
    pub bootstrap: Vec<Address>,
    pub auto_join: bool,
    pub election_timeout_ms: u64,
    pub election_backoff_max_ms: u64,
    pub fetch_timeout_ms: u64,
    pub request_timeout_ms: u64,
    pub retry_backoff_ms: u64,
    pub fetch_max_bytes: i32,
    pub fetch_snapshot_max_bytes: i32,
    /// `broker.session.timeout.ms`
    pub session_timeout_ms: u64,
    /// `metadata.max.idle.interval.ms`; 0 disables no-op records.
    pub max_idle_interval_ms: u64,
    /// `None` if `auto.leader.rebalance.enable` is false.
    pub leader_rebalance_interval: Option<Duration>,
    pub unclean_election_interval: Duration,
    /// Whether a refused connection counts as proof that a node is down.
    pub fast_failover: bool,
    pub auto_balance: bool,
    pub auto_balance_byte_rate: u64,
    pub auto_balance_load: bool,
    pub auto_balance_load_window_ms: u64,
    pub auto_balance_load_excess_rate: u64,
}

/// Reads the settings. A malformed address is left out, and added to `problems`.
pub(crate) fn read(values: &Values, problems: &mut Vec<Problem>) -> QuorumConfig {
    let static_voters =
        parse_list(values, CONTROLLER_QUORUM_VOTERS, "a voter: id@host:port", voter, problems);
    let mut bootstrap = parse_list(
        values,
        CONTROLLER_QUORUM_BOOTSTRAP_SERVERS,
        "the address of a controller: host:port",
        address,
        problems,
    );
    if bootstrap.is_empty() {
        bootstrap = static_voters.iter().map(|(_, address)| address.clone()).collect();
    }
    let rebalance_interval = Duration::from_secs(values.get(LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS));
    QuorumConfig {
        static_voters,
        bootstrap,
        auto_join: values.get(CONTROLLER_QUORUM_AUTO_JOIN_ENABLE),
        election_timeout_ms: values.get(CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS),
        election_backoff_max_ms: values.get(CONTROLLER_QUORUM_ELECTION_BACKOFF_MAX_MS),
        fetch_timeout_ms: values.get(CONTROLLER_QUORUM_FETCH_TIMEOUT_MS),
        request_timeout_ms: values.get(CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS),
        retry_backoff_ms: values.get(CONTROLLER_QUORUM_RETRY_BACKOFF_MS),
        fetch_max_bytes: values.get(CONTROLLER_QUORUM_FETCH_MAX_BYTES),
        fetch_snapshot_max_bytes: values.get(CONTROLLER_QUORUM_FETCH_SNAPSHOT_MAX_BYTES),
        session_timeout_ms: values.get(BROKER_SESSION_TIMEOUT_MS).max(1).unsigned_abs(),
        max_idle_interval_ms: values.get(METADATA_MAX_IDLE_INTERVAL_MS),
        leader_rebalance_interval: values.get(AUTO_LEADER_REBALANCE_ENABLE).then_some(rebalance_interval),
        unclean_election_interval: values.get(UNCLEAN_LEADER_ELECTION_INTERVAL_MS),
        fast_failover: values.get(FAST_FAILOVER),
        auto_balance: values.get(AUTO_BALANCE),
        auto_balance_byte_rate: values.get(AUTO_BALANCE_BYTE_RATE),
        auto_balance_load: values.get(AUTO_BALANCE_LOAD),
        auto_balance_load_window_ms: values.get(AUTO_BALANCE_LOAD_WINDOW_MS),
        auto_balance_load_excess_rate: values.get(AUTO_BALANCE_LOAD_EXCESS_RATE),
    }
}

fn parse_list<T>(
    values: &Values,
    setting: Key<Vec<String>>,
    expected: &str,
    parse: fn(&str) -> Option<T>,
    problems: &mut Vec<Problem>,
) -> Vec<T> {
    let mut parsed = Vec::new();
    for text in values.get(setting) {
        match parse(&text) {
            Some(element) => parsed.push(element),
            None => problems.push(values.problem(setting, format!("`{text}` is not {expected}"))),
        }
    }
    parsed
}

fn voter(text: &str) -> Option<(i32, Address)> {
    let (id, rest) = text.split_once('@')?;
    Some((id.parse().ok().filter(|id| *id >= 0)?, address(rest)?))
}

/// Parses `host:port`.
pub fn address(text: &str) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = port.parse().ok().filter(|port| *port > 0)?;
    (!host.is_empty()).then(|| Address { host: host.to_owned(), port })
}
