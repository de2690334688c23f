//! The settings of the controller quorum, and of the timers of its active controller.

use std::time::Duration;

use client::peer::Address;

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
}

pub const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
pub(crate) const VOTERS: &str = "controller.quorum.voters";

/// Reads the settings. A malformed address is left out, and added to `problems`.
pub fn read(values: &Values, problems: &mut Vec<Problem>) -> QuorumConfig {
    let static_voters = parse_list(values, VOTERS, "a voter: id@host:port", voter, problems);
    let mut bootstrap =
        parse_list(values, BOOTSTRAP, "the address of a controller: host:port", address, problems);
    if bootstrap.is_empty() {
        bootstrap = static_voters.iter().map(|(_, address)| address.clone()).collect();
    }
    let number = |name: &str| values.long(name).max(0).unsigned_abs();
    let rebalance_interval = Duration::from_secs(number("leader.imbalance.check.interval.seconds"));
    QuorumConfig {
        static_voters,
        bootstrap,
        auto_join: values.boolean("controller.quorum.auto.join.enable"),
        election_timeout_ms: number("controller.quorum.election.timeout.ms"),
        election_backoff_max_ms: number("controller.quorum.election.backoff.max.ms"),
        fetch_timeout_ms: number("controller.quorum.fetch.timeout.ms"),
        request_timeout_ms: number("controller.quorum.request.timeout.ms"),
        retry_backoff_ms: number("controller.quorum.retry.backoff.ms"),
        fetch_max_bytes: values.int("controller.quorum.fetch.max.bytes"),
        fetch_snapshot_max_bytes: values.int("controller.quorum.fetch.snapshot.max.bytes"),
        session_timeout_ms: number("broker.session.timeout.ms").max(1),
        max_idle_interval_ms: number("metadata.max.idle.interval.ms"),
        leader_rebalance_interval: values
            .boolean("auto.leader.rebalance.enable")
            .then_some(rebalance_interval),
        unclean_election_interval: Duration::from_millis(number("unclean.leader.election.interval.ms")),
        fast_failover: values.boolean("fast_failover"),
        auto_balance: values.boolean("auto_balance"),
        auto_balance_byte_rate: number("auto_balance_byte_rate"),
    }
}

fn parse_list<T>(
    values: &Values,
    setting: &str,
    expected: &str,
    parse: fn(&str) -> Option<T>,
    problems: &mut Vec<Problem>,
) -> Vec<T> {
    let mut parsed = Vec::new();
    for text in values.list(setting).unwrap_or_default() {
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
