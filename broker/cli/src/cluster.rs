//! `millstream cluster`: status, partition reassignment, leader elections, membership and feature levels.

use std::fmt;

use client::admin::cluster::TopicPartition;

use crate::failure::Failure;
use crate::output::remark;

mod api_versions;
mod assignment_file;
mod balance;
mod cancel;
mod decommission;
mod directories;
mod elect_leaders;
mod features;
mod grow;
mod interrupts;
mod move_partitions;
mod moves;
mod outcome;
mod quorum;
mod reassign;
mod releases;
mod restart_check;
mod stall;
pub(crate) mod status;
mod steps;
mod throttle;
mod traffic;
mod unregister;
mod voters;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show brokers, controllers and problems; exits with 1 if there are problems
    #[command(aliases = ["health", "info"])]
    Status(status::Arguments),
    /// Reassign partitions to other brokers while they stay online
    Move(move_partitions::Arguments),
    /// Execute, verify or cancel a reassignment in the JSON format of kafka-reassign-partitions.sh
    Reassign(reassign::Arguments),
    /// Balance replicas and leaders across the brokers, or drain a broker
    Balance(balance::Arguments),
    /// Make new controllers voters and raise the replication factor of all topics, after nodes have joined
    Grow(grow::Arguments),
    /// Move all replicas off a node, remove its vote and unregister it
    Decommission(decommission::Arguments),
    /// Check whether a node can be stopped without a loss of availability; exits with 1 if not
    RestartCheck(restart_check::Arguments),
    /// Elect the preferred leaders of partitions, or any replica of those without a leader
    ElectLeaders(elect_leaders::Arguments),
    /// Remove the registration of a broker that was shut down permanently
    Unregister(unregister::Arguments),
    /// Show and change feature levels, such as metadata.version
    Features(features::Arguments),
    /// Show the controller quorum, and add and remove controllers
    Quorum(quorum::Arguments),
    /// Show the API versions that each broker supports
    ApiVersions(api_versions::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Status(arguments) => status::run(arguments),
        Command::Move(arguments) => move_partitions::run(arguments),
        Command::Reassign(arguments) => reassign::run(arguments),
        Command::Balance(arguments) => balance::run(arguments),
        Command::Grow(arguments) => grow::run(arguments),
        Command::Decommission(arguments) => decommission::run(arguments),
        Command::RestartCheck(arguments) => restart_check::run(arguments),
        Command::ElectLeaders(arguments) => elect_leaders::run(arguments),
        Command::Unregister(arguments) => unregister::run(arguments),
        Command::Features(arguments) => features::run(arguments),
        Command::Quorum(arguments) => quorum::run(arguments),
        Command::ApiVersions(arguments) => api_versions::run(arguments),
    }
}

/// Formats a partition as `topic:index`, the form that `millstream cluster move` accepts.
fn format_partition((topic, index): &TopicPartition) -> String {
    format!("{topic}:{index}")
}

fn ids(ids: &[i32]) -> String {
    if ids.is_empty() {
        return "none".to_owned();
    }
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

pub fn format_size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

/// Appends lines that state what a failed command did and did not do.
fn with_details(mut failure: Failure, details: &[String]) -> Failure {
    if let Failure::Error { text, .. } = &mut failure {
        text.extend(details.iter().map(|line| format!("\n  {line}")));
    }
    failure
}

fn note(text: fmt::Arguments<'_>) {
    remark(&text.to_string());
}
