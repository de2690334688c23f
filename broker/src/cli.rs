//! The command tree of the binary, and the commands that need the broker's configuration or files. The other
//! commands are in the `cli` crate.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand};
use cli::failure::Failure;
use cli::output::Output;
use cli::{acl, cluster, consume, cores, group, produce, profile, quota, topic, transaction, user};

mod batch_file;
mod check_data_dir;
mod commit_logs;
mod config;
mod format;
mod image;
mod log;
mod logging;
mod man_pages;
mod recover;
#[cfg(test)]
mod scratch;
mod start;

#[derive(Parser)]
#[command(
    name = "millstream",
    version,
    about = "A Kafka-compatible broker, built on thread-per-core and io_uring",
    propagate_version = true,
    // `millstream-bench` reads the build profile from this text.
    after_help = concat!(
        "Exit codes: 0 success, 1 failure, 2 usage error, 4 no broker could be reached.\n\nBuild profile: ",
        env!("BUILD_PROFILE")
    )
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
    /// List, describe and delete consumer groups, and reset their offsets
    Group(group::Arguments),
    /// Manage SCRAM users and their passwords
    User(user::Arguments),
    /// List, describe and abort transactions
    Transaction(transaction::Arguments),
    /// Manage ACLs
    Acl(acl::Arguments),
    /// Produce records, one per line of standard input or a file
    Produce(produce::Arguments),
    /// Print the records of topics, alone or in a consumer group
    Consume(consume::Arguments),
    /// Inspect and verify log files, and manage data directories
    Log(log::Arguments),
    /// Validate configuration files; show and change the settings of topics, groups and brokers
    Config(config::Arguments),
    /// Manage quotas of users, client IDs and IP addresses
    Quota(quota::Arguments),
    /// Show cluster health, reassign partitions and rebalance the load
    Cluster(cluster::Arguments),
    /// Manage profiles, which hold the address and credentials of a cluster
    Profile(profile::Arguments),
    /// Show the CPU time and the interrupts of each core of a running broker
    Cores(cores::Arguments),
    /// Check whether a broker can start on data directories of Apache Kafka or Millstream
    CheckDataDir(check_data_dir::Arguments),
    /// Replay commit logs after a crash, so that Apache Kafka can use the data directories
    Recover(recover::Arguments),
    /// Format data directories with a cluster ID and node ID before the first start
    Format(format::Arguments),
    /// Print a shell completion script
    #[command(after_help = "Examples:
  millstream completions bash > /etc/bash_completion.d/millstream
  millstream completions fish > ~/.config/fish/completions/millstream.fish")]
    Completions {
        /// The shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Generate man pages, one per command
    ManPages(man_pages::Arguments),
}

pub(crate) fn run(arguments: Vec<OsString>) -> ExitCode {
    let parsed = Arguments::try_parse_from(&arguments);
    if parsed.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidSubcommand)
        && arguments.get(1).is_some_and(|first| Arguments::command().find_subcommand(first).is_none())
        && let Some(failure) = image::exec_program(&arguments[1..])
    {
        return failure.report();
    }
    let result = match parsed.unwrap_or_else(|error| redact_secrets(error).exit()).command {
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
        Command::Profile(arguments) => profile::run(&arguments),
        Command::Cores(arguments) => cores::run(&arguments),
        Command::CheckDataDir(arguments) => check_data_dir::run(&arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::Format(arguments) => format::run(&arguments),
        Command::Completions { shell } => completions(shell),
        Command::ManPages(arguments) => man_pages::run(Arguments::command(), &arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Hides the argument that a usage error quotes if the command line contains a secret. The quoted argument
/// may be the secret, or a part of it that the shell split off.
fn redact_secrets(mut error: clap::Error) -> clap::Error {
    let quoted = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::ValueValidation => ContextKind::InvalidValue,
        _ => return error,
    };
    let is_flag = error.get(quoted).is_some_and(|it| it.to_string().starts_with("--"));
    let has_secret = std::env::args_os().skip(1).any(|argument| {
        let argument = argument.to_string_lossy().to_lowercase();
        ["password", "pass=", "key.pem", "secret", "jaas", "keystore.key"]
            .iter()
            .any(|word| argument.contains(word))
    });
    if has_secret && !is_flag {
        error.insert(quoted, ContextValue::String("[hidden]".to_owned()));
        error.remove(ContextKind::Suggested);
    }
    error
}

fn completions(shell: clap_complete::Shell) -> Result<(), Failure> {
    // Generate into memory first, because the generator panics if the reader closes the pipe.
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
    fn command_definitions_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn every_leaf_command_has_examples() {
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
    fn negative_numbers_are_accepted_as_option_values() {
        let parsed = Arguments::try_parse_from(["millstream", "consume", "orders", "-o", "-5", "-e"]);
        assert!(parsed.is_ok());
        let parsed = Arguments::try_parse_from(["millstream", "produce", "orders", "--acks", "-1"]);
        assert!(parsed.is_ok());
    }
}
