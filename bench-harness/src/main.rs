//! `millstream-bench`: compares Kafka-compatible brokers.

#![allow(
    clippy::disallowed_methods,
    reason = "an ordinary program, which no simulator runs: it has files, threads, sockets and clocks of its own"
)]

mod accounts;
mod broker;
mod caveat;
mod client;
mod clock;
mod compare;
mod conditions;
mod cost;
mod doctor;
mod failure;
mod figure;
mod groups;
mod heading;
mod keyspace;
mod latency;
mod live;
mod load;
mod lookups;
mod machine;
mod markdown;
mod merge;
mod number;
mod omb;
mod payload;
mod quantity;
mod queue;
mod random;
mod raw;
mod recovery;
mod report;
mod result;
mod run;
mod runner;
mod schedule;
mod session;
mod share;
mod start;
mod stop;
mod suite;
mod sweep;
mod target;
mod toml_file;
mod transactions;
mod trial;
mod variant;
mod workload;

use std::process::ExitCode;

use clap::Parser;

use failure::Failure;

/// Benchmarks Kafka-compatible brokers, accounting for every record and avoiding coordinated omission.
#[derive(Debug, Parser)]
#[command(name = "millstream-bench", version)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run the whole comparison of two targets, and write one report
    Suite(suite::Args),
    /// Rewrite this project's published figures from its stored results
    #[command(hide = true)]
    Publish(report::suite::publish::Args),
    /// Run a workload on several targets, interleaved, and report medians, ranges and ratios
    Compare(compare::Args),
    /// Measure latency at increasing rates, up to a target's peak throughput
    Sweep(sweep::rate::Args),
    /// Measure latency and peak throughput by partition count, with the bare disk as a baseline
    Partitions(sweep::partitions::Args),
    /// Measure peak throughput and latency by the broker's core count
    Cores(sweep::cores::Args),
    /// Start a target and keep it running, so that several commands share one warm broker
    Start(start::Args),
    /// Benchmark the group coordinator: heartbeats, offset commits and rebalances
    Groups(groups::Args),
    /// Measure transaction throughput and latency with many producers
    Transactions(transactions::Args),
    /// Measure how fast the workers of a share group settle records, on one target or several
    Queue(queue::Args),
    /// Measure Metadata or DescribeConfigs requests from many clients that connect at once
    Lookups(lookups::Args),
    /// Measure startup time, both with no data and after a kill under load
    Recovery(recovery::Args),
    /// Measure the hardware limits of disk and network with bare io_uring
    Raw(raw::Args),
    /// List or show targets, or download what they need
    Target(target::Args),
    Workloads(workload::list::Args),
    ImportOmb(omb::Args),
    Report(report::Args),
    Machine(machine::Args),
    Doctor(doctor::Args),
    /// Run a workload against a running broker and account for every record
    Run(run::Args),
    /// Combine the results of several generators that ran with `run --share` into one
    Merge(merge::Args),
}

fn main() -> ExitCode {
    match run(CommandLine::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("millstream-bench: {failure}");
            ExitCode::from(failure.exit_code())
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    if matches!(
        command,
        Command::Compare(_)
            | Command::Suite(_)
            | Command::Sweep(_)
            | Command::Partitions(_)
            | Command::Cores(_)
            | Command::Start(_)
            | Command::Groups(_)
            | Command::Transactions(_)
            | Command::Queue(_)
            | Command::Lookups(_)
            | Command::Run(_)
    ) {
        stop::install_handlers()
            .map_err(|error| Failure::failed(format!("failed to install signal handlers: {error}")))?;
    }
    match command {
        Command::Suite(args) => suite::main(&args),
        Command::Publish(args) => report::suite::publish::main(&args),
        Command::Compare(args) => compare::main(&args),
        Command::Sweep(args) => sweep::rate::main(&args),
        Command::Partitions(args) => sweep::partitions::main(&args),
        Command::Cores(args) => sweep::cores::main(&args),
        Command::Start(args) => start::main(&args),
        Command::Groups(args) => groups::main(args),
        Command::Transactions(args) => transactions::main(&args),
        Command::Queue(args) => queue::main(&args),
        Command::Lookups(args) => lookups::main(&args),
        Command::Recovery(args) => recovery::main(&args),
        Command::Raw(args) => raw::main(args),
        Command::Target(args) => target::main(args),
        Command::Workloads(args) => workload::list::main(args),
        Command::ImportOmb(args) => omb::main(args),
        Command::Report(args) => report::main(args),
        Command::Machine(args) => machine::main(args),
        Command::Doctor(args) => doctor::main(args),
        Command::Run(args) => run::main(args),
        Command::Merge(args) => merge::main(&args),
    }
}
