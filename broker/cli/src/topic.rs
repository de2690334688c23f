//! `millstream topic`: manages topics, their partitions and their records.

use crate::failure::Failure;

mod add_partitions;
mod assignment;
mod create;
mod delete;
mod delete_records;
mod describe;
mod list;
mod offsets;
mod producers;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List topics
    #[command(visible_alias = "ls")]
    List(list::Arguments),
    /// Create topics
    Create(create::Arguments),
    /// Show a topic's partitions, leaders, offsets and non-default settings
    #[command(alias = "info")]
    Describe(describe::Arguments),
    /// Show the start and end offsets of partitions, or their offsets at a point in time
    #[command(alias = "get-offsets")]
    Offsets(offsets::Arguments),
    /// Show the idempotent and transactional producers that wrote to partitions
    #[command(alias = "describe-producers")]
    Producers(producers::Arguments),
    /// Add partitions to topics
    #[command(visible_alias = "alter")]
    AddPartitions(add_partitions::Arguments),
    /// Delete the oldest records of partitions
    #[command(visible_alias = "trim-prefix", alias = "trim")]
    DeleteRecords(delete_records::Arguments),
    /// Delete topics and all their records
    #[command(visible_alias = "rm", alias = "remove")]
    Delete(delete::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Create(arguments) => create::run(arguments),
        Command::Describe(arguments) => describe::run(arguments),
        Command::Offsets(arguments) => offsets::run(arguments),
        Command::Producers(arguments) => producers::run(arguments),
        Command::AddPartitions(arguments) => add_partitions::run(arguments),
        Command::DeleteRecords(arguments) => delete_records::run(arguments),
        Command::Delete(arguments) => delete::run(arguments),
    }
}

/// Makes a flattened `TopicSelection` require at least one topic.
fn topic_required() -> clap::ArgGroup {
    clap::ArgGroup::new("topics").args(["names", "topic"]).multiple(true).required(true)
}
