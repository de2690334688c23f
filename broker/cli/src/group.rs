//! `millstream group`: lists, describes and deletes consumer groups, and resets their offsets.

use crate::failure::Failure;

mod delete;
mod describe;
mod list;
mod reset_offsets;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List groups
    List(list::Arguments),
    /// Show a group's committed offsets, lag and members
    Describe(describe::Arguments),
    /// Reset a group's committed offsets; the group must be empty
    ResetOffsets(reset_offsets::Arguments),
    /// Delete empty groups and their offsets
    Delete(delete::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Describe(arguments) => describe::run(arguments),
        Command::ResetOffsets(arguments) => reset_offsets::run(arguments),
        Command::Delete(arguments) => delete::run(arguments),
    }
}

fn no_such_group(name: &str) -> Failure {
    Failure::failed(format!("there is no group {name}")).hint("list the groups with `millstream group list`")
}

/// Formats a partition for display.
fn format_partition(topic: &str, index: i32) -> String {
    format!("{topic} [{index}]")
}
