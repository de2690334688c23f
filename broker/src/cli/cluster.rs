//! `millstream cluster`: what the operator of several brokers looks at and works with.

use super::client::cluster::Place;
use super::failure::Failure;

mod balance;
mod moves;
mod moving;
mod plan;
mod status;
mod steps;
mod survey;
mod throttle;
mod traffic;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show brokers and controllers, and what is wrong; ends with 1 if something is
    Status(status::Arguments),
    /// Have other brokers keep partitions, while they are used
    Move(moving::Arguments),
    /// Spread partitions and leaders over the brokers, or leave nothing on one of them
    Balance(balance::Arguments),
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Status(arguments) => status::run(arguments),
        Command::Move(arguments) => moving::run(arguments),
        Command::Balance(arguments) => balance::run(arguments),
    }
}

/// A partition as people write it, and as `millstream cluster move` takes it.
fn told((topic, index): &Place) -> String {
    format!("{topic}:{index}")
}

fn ids(ids: &[i32]) -> String {
    if ids.is_empty() {
        return "none".to_owned();
    }
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}
