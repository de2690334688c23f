//! The command line: one binary is server and client.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand};

use failure::Failure;
use output::Output;

mod acl;
mod bounds;
mod check_data_dir;
mod client;
mod cluster;
mod commit_logs;
mod config;
mod consume;
mod cores;
mod envelope;
mod escapes;
mod failure;
mod format;
mod group;
mod log;
mod logging;
mod man_pages;
mod output;
mod produce;
mod progress;
mod quota;
mod recover;
#[cfg(test)]
mod scratch;
mod start;
mod topic;
mod transaction;
mod user;

/// Exit codes scripts may rely on.
pub(crate) mod exit {
    pub(crate) const FAILED: u8 = 1;
    pub(crate) const USAGE: u8 = 2;
    pub(crate) const UNREACHABLE: u8 = 4;
}

/// What a batch may unpack to.
const UNPACKED_BYTES_MAX: usize = i32::MAX as usize;

#[derive(Parser)]
#[command(
    name = "millstream",
    version,
    about = "A Kafka broker for the shape of one real machine",
    propagate_version = true,
    after_help = "Exit codes: 0 done, 1 failed, 2 wrong usage, 4 no broker could be reached."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the broker
    Start(start::Arguments),
    /// List, create, describe and delete topics
    Topic(topic::Arguments),
    /// List and describe consumer groups, reset their offsets, delete them
    Group(group::Arguments),
    /// List, add and remove users who log in with a password
    User(user::Arguments),
    /// List and describe transactions, abort them
    Transaction(transaction::Arguments),
    /// Say who may do what
    Acl(acl::Arguments),
    /// Send records, one for each line of standard input or a file
    Produce(produce::Arguments),
    /// Print the records of a topic
    Consume(consume::Arguments),
    /// Look at log files offline
    Log(log::Arguments),
    /// Check configuration files; show and change settings of topics, groups and brokers
    Config(config::Arguments),
    /// List, set and remove quotas of users, clients and addresses
    Quota(quota::Arguments),
    /// See how a cluster is, move its partitions between brokers, spread the load anew
    Cluster(cluster::Arguments),
    /// Show what each core of a running broker gets of its CPU, and which interrupts come there
    Cores(cores::Arguments),
    /// Tell what lies in data directories of Apache Kafka or Millstream, and what a broker will make of it
    CheckDataDir(check_data_dir::Arguments),
    /// Replay commit logs after a crash, so that Apache Kafka can use the data directories
    Recover(recover::Arguments),
    /// Give data directories an identity before the first start
    Format(format::Arguments),
    /// Print a shell's completion script
    #[command(after_help = "Examples:
  millstream completions bash > /etc/bash_completion.d/millstream
  millstream completions fish > ~/.config/fish/completions/millstream.fish")]
    Completions {
        /// Whose script
        shell: clap_complete::Shell,
    },
    /// Write the manual's pages, one for each command
    ManPages(man_pages::Arguments),
}

pub(crate) fn run(arguments: Vec<OsString>) -> ExitCode {
    let parsed = Arguments::try_parse_from(arguments);
    let done = match parsed.unwrap_or_else(|error| without_secrets(error).exit()).command {
        Command::Start(arguments) => return start::run(&arguments),
        Command::Topic(arguments) => topic::run(&arguments),
        Command::Group(arguments) => group::run(&arguments),
        Command::Transaction(arguments) => transaction::run(&arguments),
        Command::User(arguments) => user::run(&arguments),
        Command::Acl(arguments) => acl::run(&arguments),
        Command::Produce(arguments) => produce::run(&arguments),
        Command::Consume(arguments) => consume::run(&arguments),
        Command::Log(arguments) => log::run(&arguments),
        Command::Config(arguments) => config::run(&arguments),
        Command::Quota(arguments) => quota::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Cores(arguments) => cores::run(&arguments),
        Command::CheckDataDir(arguments) => check_data_dir::run(&arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::Format(arguments) => format::run(&arguments),
        Command::Completions { shell } => completions(shell),
        Command::ManPages(arguments) => man_pages::run(Arguments::command(), &arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// A usage error quotes the argument. Beside a secret, that may be the secret or a part that the shell split off.
fn without_secrets(mut error: clap::Error) -> clap::Error {
    let quoted = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::ValueValidation => ContextKind::InvalidValue,
        _ => return error,
    };
    let is_flag = error.get(quoted).is_some_and(|it| it.to_string().starts_with("--"));
    let has_secret = std::env::args_os().skip(1).any(|argument| {
        let argument = argument.to_string_lossy().to_lowercase();
        ["password", "secret", "jaas", "keystore.key"].iter().any(|word| argument.contains(word))
    });
    if has_secret && !is_flag {
        error.insert(quoted, ContextValue::String("[hidden]".to_owned()));
        error.remove(ContextKind::Suggested);
    }
    error
}

fn completions(shell: clap_complete::Shell) -> Result<(), Failure> {
    // Into memory first: the generator does not survive a reader that goes away.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "millstream", &mut script);
    let mut output = Output::stdout();
    output.bytes(&script)?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_commands_contradicts_itself_nowhere() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_command_that_takes_something_shows_examples() {
        fn check(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            let is_leaf = command.get_subcommands().next().is_none();
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(!is_leaf || help.contains("Examples:"), "{path}");
            for command in command.get_subcommands() {
                check(command, &path);
            }
        }
        check(&Arguments::command(), "");
    }

    #[test]
    fn what_begins_with_a_dash_can_be_an_offset() {
        let parsed = Arguments::try_parse_from(["millstream", "consume", "orders", "-o", "-5", "-e"]);
        assert!(parsed.is_ok());
        let parsed = Arguments::try_parse_from(["millstream", "produce", "orders", "--acks", "-1"]);
        assert!(parsed.is_ok());
    }
}
