//! `millstream partition`: shows and changes which core of a broker owns a partition.

use crate::failure::Failure;

mod list;
mod move_to_core;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List each replica with its core, the reason why it is there, and its load
    #[command(visible_alias = "ls")]
    List(list::Arguments),
    /// Move a partition to another core of its broker while it stays online
    Move(move_to_core::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Move(arguments) => move_to_core::run(arguments),
    }
}
