//! `millstream schema`: manages the subjects of the schema registry.

use crate::failure::Failure;

mod candidate;
mod check;
mod delete;
mod get;
mod level;
mod list;
mod register;
mod row;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the subjects, or the versions of one
    #[command(visible_alias = "ls")]
    List(list::Arguments),
    /// Print a schema
    #[command(alias = "describe")]
    Get(get::Arguments),
    /// Add a schema to a subject
    #[command(alias = "create")]
    Register(register::Arguments),
    /// Check whether a schema is compatible with a subject, without registering it
    #[command(alias = "check-compatibility")]
    Check(check::Arguments),
    /// Show or set a compatibility level
    #[command(alias = "compatibility-level")]
    Level(level::Arguments),
    /// Delete a subject, or one of its versions
    #[command(visible_alias = "rm", alias = "remove")]
    Delete(delete::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Get(arguments) => get::run(arguments),
        Command::Register(arguments) => register::run(arguments),
        Command::Check(arguments) => check::run(arguments),
        Command::Level(arguments) => level::run(arguments),
        Command::Delete(arguments) => delete::run(arguments),
    }
}
