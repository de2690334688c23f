//! The `groups` command: benchmarks the group coordinator without any records. It measures many members that
//! only heartbeat, offset commits at maximum rate, and rebalance times when members join and leave.

use std::path::PathBuf;

use self::driver::GroupDriver;
use self::findings::{GroupsResult, Kind, Leavers, RequestStats};
use crate::broker::{Broker, BrokerArgs, UsageMeter};
use crate::client::group::{Protocol, SESSION_TIMEOUT_MS};
use crate::clock::{self, CpuTime, NS_PER_MS, NS_PER_S};
use crate::failure::Failure;
use crate::latency::{self, Histogram};
use crate::load::Observer;
use crate::machine::CpuTimes;
use crate::number::seconds;
use crate::stop;

mod driver;
pub(crate) mod findings;
mod member_pool;
mod table;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  millstream-bench groups steady --bootstrap HOST:9092 --protocol consumer --groups 1000 --members 10 --pid 4242
  millstream-bench groups commits --target kafka,fsync=os,label=kafka-default --groups 100 --members 1 --output kafka.json
  millstream-bench groups rebalance --bootstrap HOST:9092 --members 200 --lose 50")]
pub(crate) struct Args {
    #[command(subcommand)]
    what: Scenario,
}

#[derive(Debug, clap::Subcommand)]
enum Scenario {
    /// Members only send heartbeats, at the default interval of Kafka's consumers
    Steady(SteadyArgs),
    /// Members commit offsets in a closed loop, with one commit in flight each
    Commits(SteadyArgs),
    /// One group forms, loses several members at once, and gets them back
    Rebalance(RebalanceArgs),
}

#[derive(Debug, clap::Args)]
struct SteadyArgs {
    #[command(flatten)]
    place: CommonArgs,
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    groups: u32,
    /// Members per group
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    members: u32,
    /// Number of groups that form concurrently. The groups are split into this many sets; within a set, the
    /// n-th members of all groups share a connection
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    sets: u32,
    /// How long to measure
    #[arg(long, value_parser = seconds, default_value = "30s", value_name = "TIME")]
    duration: f64,
    /// Warm-up time before the measurement
    #[arg(long, value_parser = seconds, default_value = "10s", value_name = "TIME")]
    warm_up: f64,
}

#[derive(Debug, clap::Args)]
struct RebalanceArgs {
    #[command(flatten)]
    place: CommonArgs,
    /// Members of the group, each with its own connection
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=10_000))]
    members: u32,
    /// Number of members that leave at once
    #[arg(long, default_value_t = 10, value_name = "N")]
    lose: u32,
    /// Disconnect instead of leaving, so that the group has to wait for the session timeout
    #[arg(long)]
    crash: bool,
    /// Session timeout of the classic protocol; the consumer protocol uses the broker's setting
    #[arg(long, value_parser = seconds, default_value_t = f64::from(SESSION_TIMEOUT_MS) / 1e3, value_name = "TIME")]
    session_timeout: f64,
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
}

#[derive(Debug, clap::Args)]
struct CommonArgs {
    #[command(flatten)]
    which: BrokerArgs,
    #[arg(long, value_enum, default_value = "classic")]
    protocol: Protocol,
    /// Partitions of the topic that all groups subscribe to; defaults to the members per group
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    partitions: Option<u32>,
    /// Write the result to this file as JSON
    #[arg(short, long, value_name = "FILE.json")]
    output: Option<PathBuf>,
}

/// The timeout for a group to form.
const FORM_TIMEOUT_NS: i64 = 120 * NS_PER_S;
/// The heartbeat interval while a group forms, so that members notice a rebalance quickly. This phase is not
/// measured.
const FAST_HEARTBEAT_NS: i64 = 100 * NS_PER_MS;
const POLL_INTERVAL_NS: i64 = 100 * NS_PER_MS;

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    if matches!(&args.what, Scenario::Rebalance(it) if it.lose == 0 || it.lose >= it.members) {
        return Err(Failure::usage("groups: --lose must be at least 1 and less than --members"));
    }
    let common = args.what.common();
    let findings = common.which.measure("groups", common.output.as_deref(), |broker| {
        let mut findings = match &args.what {
            Scenario::Steady(load) => steady(load, Kind::Steady, broker),
            Scenario::Commits(load) => steady(load, Kind::Commits, broker),
            Scenario::Rebalance(changes) => rebalance(changes, broker),
        }?;
        findings.why_incomplete = broker.exit_reason().or(findings.why_incomplete);
        Ok(findings)
    })?;
    print!("{}", table::markdown(&findings));
    match findings.why_incomplete {
        None => Ok(()),
        Some(why) => Err(Failure::failed(format!("groups: incomplete: {why}"))),
    }
}

fn steady(load: &SteadyArgs, kind: Kind, broker: &Broker) -> Result<GroupsResult, Failure> {
    let common = &load.place;
    let meter = broker.meter()?;
    let mut findings = common.findings(kind, load.groups, load.members, broker);
    let mut driver = GroupDriver::open(broker, common.protocol, findings.partitions, SESSION_TIMEOUT_MS)?;
    let found = (|| {
        driver.add_groups(load.groups, load.members, load.sets)?;
        findings.connections = driver.pool.connections();
        eprintln!("forming {} groups of {} members ...", load.groups, load.members);
        let started_ns = clock::now_ns();
        driver.form_all()?;
        findings.forming_s = clock::seconds(clock::now_ns() - started_ns);
        driver.spread_heartbeats(0..driver.pool.members());
        if kind == Kind::Commits {
            let slots = findings.partitions;
            (0..driver.pool.members()).try_for_each(|index| driver.pool.commit(index, slots))?;
        }
        eprintln!(
            "formed after {:.1} s; {} s of warm-up, then {} s",
            findings.forming_s, load.warm_up, load.duration
        );
        driver.run_for(clock::from_seconds(load.warm_up))?;
        if stop::is_requested() {
            return Ok(());
        }
        measure(&mut driver, &mut findings, load.duration, meter)
    })();
    findings.why_incomplete =
        found.err().or_else(|| stop::is_requested().then(|| "stopped early".to_owned()));
    findings.cluster = findings.cluster.or_else(|| driver.cluster(None));
    driver.close();
    Ok(findings)
}

fn measure(
    driver: &mut GroupDriver,
    findings: &mut GroupsResult,
    duration_s: f64,
    mut meter: UsageMeter,
) -> Result<(), String> {
    let isr_watch = driver.watch_isr();
    let cpu = CpuTime::now();
    let all = CpuTimes::now();
    driver.pool.counters = member_pool::Counters::new();
    meter.watch.measuring();
    let started_ns = clock::now_ns();
    let result = driver.run_for(clock::from_seconds(duration_s));
    findings.seconds = clock::seconds(clock::now_ns() - started_ns);
    meter.watch.measured();
    findings.generator = CpuTime::now().since(cpu);
    findings.all_cpus = all.and_then(CpuTimes::until_now);
    findings.cluster = driver.cluster(isr_watch.finish());
    let count = std::mem::replace(&mut driver.pool.counters, member_pool::Counters::new());
    let rate = |count: u64, times: &Histogram, lag: Option<&Histogram>| RequestStats {
        count,
        per_s: count as f64 / findings.seconds,
        latency: latency::percentiles(times),
        lag: lag.map(latency::percentiles),
    };
    let commits = findings.load == Kind::Commits;
    findings.heartbeats = Some(rate(count.heartbeat.len(), &count.heartbeat, Some(&count.lag)));
    findings.commits = commits.then(|| rate(count.commits, &count.commit, None));
    findings.again = count.retries.iter().map(|(error, count)| ((*error).to_owned(), *count)).collect();
    findings.broker = meter.finish(if commits { count.commits } else { count.heartbeat.len() });
    result
}

fn rebalance(changes: &RebalanceArgs, broker: &Broker) -> Result<GroupsResult, Failure> {
    let common = &changes.place;
    let mut meter = broker.meter()?;
    let mut findings = common.findings(Kind::Rebalance, 1, changes.members, broker);
    findings.connections = changes.members as usize;
    let session_timeout_s = changes.session_timeout;
    findings.leavers = Some(Leavers { count: changes.lose, crash: changes.crash, session_timeout_s });
    let session_timeout_ms = (session_timeout_s * 1e3) as i32;
    let mut driver = GroupDriver::open(broker, common.protocol, findings.partitions, session_timeout_ms)?;
    meter.watch.measuring();
    let started_ns = clock::now_ns();
    let isr_watch = driver.watch_isr();
    let found = (1..=changes.rounds).try_for_each(|number| {
        let round = driver.run_round(changes.members, changes.lose, changes.crash)?;
        eprintln!(
            "round {number} of {}: formed after {:.0} ms, without {} after {:.0} ms, with them again after {:.0} ms",
            changes.rounds, round.formed_ms, changes.lose, round.without_ms, round.again_ms
        );
        findings.rounds.push(round);
        Ok(())
    });
    findings.seconds = clock::seconds(clock::now_ns() - started_ns);
    findings.why_incomplete = found.err();
    meter.watch.measured();
    findings.broker = meter.finish(3 * findings.rounds.len() as u64);
    findings.cluster = driver.cluster(isr_watch.finish());
    driver.close();
    Ok(findings)
}

impl Scenario {
    fn common(&self) -> &CommonArgs {
        match self {
            Self::Steady(load) | Self::Commits(load) => &load.place,
            Self::Rebalance(changes) => &changes.place,
        }
    }
}

impl CommonArgs {
    fn findings(&self, load: Kind, groups: u32, members: u32, broker: &Broker) -> GroupsResult {
        GroupsResult {
            target: broker.facts.clone(),
            load,
            protocol: self.protocol,
            groups,
            members,
            partitions: self.partitions.unwrap_or(members),
            ..GroupsResult::default()
        }
    }
}
