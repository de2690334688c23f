//! `millstream config check`: is what was written what was meant?

use std::path::PathBuf;

use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::start;
use crate::config::CommandLine;
use crate::server::keys;

#[derive(clap::Args)]
#[command(
    after_help = "MILLSTREAM_ variables and --set count as they do for `millstream start`. Ends with 1 if a broker would \
not start with this. Key stores, trust stores and keytabs are opened, so run it as a user who may read them.

Examples:
  millstream config check /etc/millstream/broker.toml
  millstream config check broker.toml --set num.partitions=8
  millstream config check /opt/kafka/config/server.properties"
)]
pub(crate) struct Arguments {
    /// TOML or Apache Kafka's server.properties, as for `millstream start --config`
    file: PathBuf,
    /// One setting, over file and environment; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let command_line = CommandLine { settings: arguments.settings.clone(), ..CommandLine::default() };
    let mut config = start::configured(Some(&arguments.file), &command_line).map_err(Failure::failed)?;
    let keys = keys::check(&mut config);
    let mut output = Output::stdout();
    for note in &config.notes {
        output.line(&format!("note: {note}"))?;
    }
    for warning in &config.warnings {
        output.line(&format!("warning: {warning}"))?;
    }
    output.flush()?;
    keys.map_err(|error| Failure::failed(error.to_string()))?;
    output.line(&format!("{} is fine", arguments.file.display()))?;
    output.flush()
}
