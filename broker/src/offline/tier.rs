//! `millstream tier`: the commands that access the object store directly, with a broker's configuration.

use std::path::PathBuf;

use cli::failure::Failure;
use config::{CommandLine, Config};
use tiering::segment::RemotePartition;
use tiering::store::StoreError;
use tiering::store::config::StoreConfig;
use tiering::store::service::StoreService;

use crate::process::command::{SettingFlags, load_config};

mod restore;
mod resume;
mod verify;

/// About ten seconds, because a command starts over after a failure, and S3 throttles bursts of requests.
const RETRIES: u32 = 7;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Build the first node of a new cluster from the object store alone
    Restore(restore::Arguments),
    /// Let a cluster that is behind its object store continue, and give up what only the store has
    Resume(resume::Arguments),
    /// Compare the object store with a running cluster's metadata
    Verify(verify::Arguments),
}

/// The flags of `millstream start` that determine the object store and the data directories.
#[derive(clap::Args)]
struct NodeFlags {
    /// The node's configuration file: TOML or Apache Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory (log.dirs)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Use the defaults of `start --dev`: data in ./millstream-data
    #[arg(long)]
    dev: bool,
    #[command(flatten)]
    flags: SettingFlags,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::Restore(arguments) => restore::run(arguments),
        Command::Resume(arguments) => resume::run(arguments),
        Command::Verify(arguments) => verify::run(arguments),
    }
}

impl NodeFlags {
    fn open_store(&self) -> Result<(Config, StoreService), Failure> {
        let command_line =
            CommandLine { dev: self.dev, data_dir: self.data_dir.clone(), ..self.flags.command_line() };
        let config = load_config(self.config.as_deref(), &command_line).map_err(Failure::usage)?;
        let Some(tiering) = &config.tiering else {
            return Err(Failure::usage("the configuration has no object store").hint(
                "pass a broker's file with --config; it must set remote.log.storage.system.enable=true",
            ));
        };
        let store = StoreConfig { retries: RETRIES, disk_cache: None, ..tiering.store.clone() };
        let service = StoreService::start(&store, None).map_err(store_failure)?;
        Ok((config, service))
    }
}

fn store_failure(error: StoreError) -> Failure {
    Failure::failed(error.message)
}

fn name_of(partition: &RemotePartition) -> String {
    format!("{}-{}", partition.topic, partition.index)
}
