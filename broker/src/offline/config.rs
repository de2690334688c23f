//! `millstream config`: validates a broker's configuration file, and shows and changes the settings of a
//! running cluster.

use cli::config::{alter, get};
use cli::failure::Failure;
use config::secrets::is_secret;

mod check;
mod explain;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Check a configuration as `start` does, without starting a broker
    Check(check::Arguments),
    /// Explain a setting: its meaning, its value on each core, where that was set, and how to change it
    Explain(explain::Arguments),
    /// Show the settings of a topic, group, broker or client metrics subscription, with their sources
    Get(get::Arguments),
    /// Change settings of a topic, group, broker or client metrics subscription; changes apply immediately
    Set(alter::Set),
    /// Reset settings of a topic, group, broker or client metrics subscription to their defaults
    Unset(alter::Unset),
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Check(arguments) => check::run(arguments),
        Command::Explain(arguments) => explain::run(arguments),
        Command::Get(arguments) => get::run(arguments),
        Command::Set(arguments) => alter::set(arguments, is_secret),
        Command::Unset(arguments) => alter::unset(arguments, is_secret),
    }
}
