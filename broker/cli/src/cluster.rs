//! `millstream cluster`: status, partition reassignment and rebalancing for a multi-broker cluster.

use client::admin::cluster::TopicPartition;

use crate::failure::Failure;

mod balance;
mod moves;
mod plan;
mod reassign;
mod status;
mod steps;
mod survey;
mod throttle;
mod traffic;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show brokers, controllers and problems; exits with 1 if there are problems
    Status(status::Arguments),
    /// Reassign partitions to other brokers while they stay online
    Move(reassign::Arguments),
    /// Balance replicas and leaders across the brokers, or drain a broker
    Balance(balance::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Status(arguments) => status::run(arguments),
        Command::Move(arguments) => reassign::run(arguments),
        Command::Balance(arguments) => balance::run(arguments),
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

fn format_size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}
