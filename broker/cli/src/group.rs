//! `millstream group`: manages consumer, share and streams groups, their members and their offsets.

use crate::failure::Failure;
use crate::selection::distinct;

mod delete;
mod delete_offsets;
mod describe;
pub(crate) mod lag_figures;
mod list;
mod offsets_file;
mod position;
mod remove_members;
mod reset_offsets;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List groups
    #[command(visible_alias = "ls")]
    List(list::Arguments),
    /// Show a group's offsets, lag and members
    Describe(describe::Arguments),
    /// Reset a group's offsets; the group must be empty
    #[command(visible_alias = "seek")]
    ResetOffsets(reset_offsets::Arguments),
    /// Delete a group's offsets for topics that it no longer consumes
    #[command(visible_alias = "offset-delete")]
    DeleteOffsets(delete_offsets::Arguments),
    /// Remove members, such as static ones that were stopped, without waiting for their sessions to expire
    RemoveMembers(remove_members::Arguments),
    /// Delete empty groups and their offsets
    #[command(visible_alias = "rm", alias = "remove")]
    Delete(delete::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Describe(arguments) => describe::run(arguments),
        Command::ResetOffsets(arguments) => reset_offsets::run(arguments),
        Command::DeleteOffsets(arguments) => delete_offsets::run(arguments),
        Command::RemoveMembers(arguments) => remove_members::run(arguments),
        Command::Delete(arguments) => delete::run(arguments),
    }
}

/// One group, as an argument or with `--group`.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct GroupName {
    /// The group
    #[arg(value_name = "GROUP")]
    name: Option<String>,
    /// The group, as in Kafka's scripts
    #[arg(short, long)]
    group: Option<String>,
}

/// Any number of groups, as arguments or with `--group`.
#[derive(clap::Args)]
struct GroupNames {
    /// The groups
    #[arg(value_name = "GROUP")]
    names: Vec<String>,
    /// A group, as in Kafka's scripts; may be repeated
    #[arg(short, long)]
    group: Vec<String>,
}

const OFFSETS_TOPIC: &str = "__consumer_offsets";

impl GroupName {
    fn get(&self) -> &str {
        self.name.as_deref().or(self.group.as_deref()).unwrap_or_default()
    }
}

impl GroupNames {
    fn get(&self) -> Vec<String> {
        distinct(self.names.iter().chain(&self.group))
    }
}

fn no_such_group(name: &str) -> Failure {
    Failure::failed(format!("there is no group {name}")).hint("list the groups with `millstream group list`")
}

fn nothing_committed(group: &str, what: &str) -> Failure {
    Failure::failed(format!("nothing is committed for {what} in group {group}"))
        .hint("show the group's offsets with `millstream group describe`")
}

/// Formats a partition for display.
fn format_partition(topic: &str, index: i32) -> String {
    format!("{topic} [{index}]")
}
