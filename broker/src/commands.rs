//! The command tree of the binary.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser, Subcommand};
use cli::failure::Failure;
use cli::output::Output;
use cli::{
    acl, cluster, consume, cores, group, produce, profile, quota, token, top, topic, transaction, user,
};

use crate::offline::{check_data_dir, config, doctor, format, log, recover, recover_quorum, tier, tune};
use crate::process::{command as start, image, privacy};

mod man_pages;

#[derive(Parser)]
#[command(
    name = "millstream",
    version = server::version::VERSION,
    about = "A Kafka-compatible broker, built on thread-per-core and io_uring",
    propagate_version = true,
    // `millstream-bench` reads the build profile from this text.
    after_help = concat!(
        "Exit codes: 0 success, 1 failure, 2 usage error, 4 no broker could be reached.\n\n",
        "The manual starts at docs/README.md, in the source or in a package's share/doc/millstream.\n\n",
        "Build profile: ",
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
    /// Manage topics, their partitions and their records
    Topic(topic::Arguments),
    /// Show which core owns each partition, and move partitions between cores
    Partition(cli::partition::Arguments),
    /// Manage consumer, share and streams groups, their members and their offsets
    Group(group::Arguments),
    /// Manage the subjects and schemas of the schema registry
    Schema(cli::schema::Arguments),
    /// Manage SCRAM users and their passwords
    User(user::Arguments),
    /// List, describe and abort transactions
    #[command(alias = "txn")]
    Transaction(transaction::Arguments),
    /// Manage delegation tokens
    #[command(alias = "delegation-token")]
    Token(token::Arguments),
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
    /// Show cluster health, reassign partitions, elect leaders, and manage nodes and features
    Cluster(cluster::Arguments),
    /// Manage profiles, which hold the address and credentials of a cluster
    Profile(profile::Arguments),
    /// Watch the load of cores, partitions and clients, the topics' throughput and the groups' lag
    Top(top::Arguments),
    /// Show the CPU time and the interrupts of each core of a running broker
    Cores(cores::Arguments),
    /// Measure this machine and write per-core settings; change and restore kernel settings
    Tune(tune::Arguments),
    /// Check this machine's limits, kernel, disks, CPUs and clock, and write a support bundle
    Doctor(doctor::Arguments),
    /// Check whether a broker can start on data directories of Apache Kafka or Millstream
    CheckDataDir(check_data_dir::Arguments),
    /// Replay commit logs after a crash, so that Apache Kafka can use the data directories
    Recover(recover::Arguments),
    /// Make a stopped controller the only voter, after a majority of the controllers is lost for good
    RecoverQuorum(recover_quorum::Arguments),
    /// Verify the object store of tiered storage, or restore a cluster from it
    Tier(tier::Arguments),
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

impl Command {
    fn writes_data(&self) -> bool {
        matches!(
            self,
            Self::Start(_) | Self::Format(_) | Self::Recover(_) | Self::RecoverQuorum(_) | Self::Tier(_)
        )
    }
}

pub(crate) fn run(arguments: Vec<OsString>) -> ExitCode {
    let arguments = with_rpk_spellings(arguments);
    let parsed = Arguments::try_parse_from(&arguments);
    if parsed.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidSubcommand)
        && arguments.get(1).is_some_and(|first| Arguments::command().find_subcommand(first).is_none())
        && let Some(failure) = image::exec_program(&arguments[1..])
    {
        return failure.report();
    }
    let command = parsed.unwrap_or_else(|error| redact_secrets(error).exit()).command;
    if command.writes_data() {
        privacy::restrict_umask();
    }
    let result = match command {
        Command::Start(arguments) => return start::run(&arguments),
        Command::Topic(arguments) => topic::run(&arguments),
        Command::Partition(arguments) => cli::partition::run(&arguments),
        Command::Group(arguments) => group::run(&arguments),
        Command::Transaction(arguments) => transaction::run(&arguments),
        Command::Schema(arguments) => cli::schema::run(&arguments),
        Command::User(arguments) => user::run(&arguments),
        Command::Token(arguments) => token::run(&arguments),
        Command::Acl(arguments) => acl::run(&arguments),
        Command::Produce(arguments) => produce::run(&arguments),
        Command::Consume(arguments) => consume::run(&arguments),
        Command::Log(arguments) => log::run(&arguments),
        Command::Config(arguments) => config::run(&arguments),
        Command::Quota(arguments) => quota::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Profile(arguments) => profile::run(&arguments),
        Command::Top(arguments) => top::run(&arguments),
        Command::Cores(arguments) => cores::run(&arguments),
        Command::Tune(arguments) => tune::run(&arguments),
        Command::Doctor(arguments) => doctor::run(&arguments),
        Command::CheckDataDir(arguments) => check_data_dir::run(&arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::RecoverQuorum(arguments) => recover_quorum::run(&arguments),
        Command::Tier(arguments) => tier::run(&arguments),
        Command::Format(arguments) => format::run(&arguments),
        Command::Completions { shell } => completions(shell),
        Command::ManPages(arguments) => man_pages::run(Arguments::command(), &arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Accepts rpk's `topic produce` and `topic consume`.
fn with_rpk_spellings(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if let [_, first, second, ..] = arguments.as_slice()
        && first == "topic"
        && (second == "produce" || second == "consume")
    {
        arguments.remove(1);
    }
    arguments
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
        ["password", "pass=", "key.pem", "secret", "jaas", "keystore.key", "--hmac"]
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
    fn produce_and_consume_are_also_under_topic() {
        let parse = |line: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            Arguments::try_parse_from(with_rpk_spellings(words)).map(|it| it.command)
        };
        assert!(matches!(parse("millstream topic produce orders"), Ok(Command::Produce(_))));
        assert!(matches!(parse("millstream topic consume orders -n 1"), Ok(Command::Consume(_))));
        assert!(matches!(parse("millstream topic create consume"), Ok(Command::Topic(_))));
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

    /// A new command fails this test until it has `--json` or is declared not to be a listing.
    #[test]
    fn every_listing_accepts_json() {
        const ACTIONS: &str = "abort add add-controller add-partitions check commit create delete disable \
            downgrade expire format move recover remove remove-controller remove-members renew set start \
            recover-quorum restore resume unregister unset upgrade use verify";
        // Their output has a format that others defined.
        const OTHER_FORMATS: &str = "completions dump man-pages";
        fn without_json(command: &clap::Command, path: &str) -> Vec<String> {
            let (name, path) = (command.get_name(), format!("{path} {}", command.get_name()));
            if command.has_subcommands() {
                return command.get_subcommands().flat_map(|it| without_json(it, &path)).collect();
            }
            let is_exempt = ACTIONS.split(' ').chain(OTHER_FORMATS.split(' ')).any(|it| it == name);
            let has_json = command.get_arguments().any(|it| it.get_long() == Some("json"));
            if is_exempt || has_json { Vec::new() } else { vec![path] }
        }
        assert_eq!(without_json(&Arguments::command(), ""), Vec::<String>::new());
    }

    #[test]
    fn spellings_of_kafka_and_rpk_are_accepted() {
        for line in [
            "topic create -p 3 -r 1 -c retention.ms=7d orders",
            "topic create --topic orders --partitions 3 --replication-factor 1 --config a=b",
            "topic create orders --replicas 3 --topic-config a=b",
            "topic alter --topic orders --partitions 12",
            "topic add-partitions orders -n 2",
            "topic describe --under-min-isr-partitions",
            "topic trim-prefix orders -o 5 -p 0,1 --no-confirm",
            "topic get-offsets --topic orders --time -2",
            "topic ls -i",
            "topic rm -r a.* -y",
            "group ls --state stable,empty --type consumer",
            "group describe --all-groups",
            "group reset-offsets --group g --all-topics --shift-by -5 --dry-run",
            "group seek g --to start --topics orders",
            "group offset-delete g -t orders:0,1",
            "group rm --group a --group b",
            "cluster elect-leaders --election-type PREFERRED --all-topic-partitions",
            "cluster elect-leaders --election-type unclean --topic orders --partition 0",
            "cluster unregister --id 3",
            "cluster reassign --reassignment-json-file plan.json --execute --additional",
            "cluster features describe",
            "cluster features upgrade --release-version 4.0 --dry-run",
            "cluster quorum --json",
            "token create --max-life-time-period -1 --renewer-principal User:a",
            "token expire --hmac abc --expiry-time-period -1",
            "txn describe --transactional-id a",
            "txn ls --state ongoing",
            "acl delete --topic orders",
            "user rm alice",
        ] {
            let parsed = Arguments::try_parse_from(["millstream"].into_iter().chain(line.split(' ')));
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().map(|it| it.to_string()).unwrap_or_default());
        }
    }

    #[test]
    fn negative_numbers_are_accepted_as_option_values() {
        let parsed = Arguments::try_parse_from(["millstream", "consume", "orders", "-o", "-5", "-e"]);
        assert!(parsed.is_ok());
        let parsed = Arguments::try_parse_from(["millstream", "produce", "orders", "--acks", "-1"]);
        assert!(parsed.is_ok());
    }
}
