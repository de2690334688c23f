//! `millstream config check`: validates a configuration without starting a broker.

use std::path::PathBuf;

use cli::failure::Failure;
use cli::output::Output;

use crate::cli::start;
use crate::config::CommandLine;
use crate::server::keys;

#[derive(clap::Args)]
#[command(
    after_help = "MILLSTREAM_ variables and --set apply as they do for `millstream start`. Exits with 1 if a \
         broker would not start with this configuration. Key stores, trust stores and keytabs are \
         opened, so run the command as a user who may read them.\n\nExamples:\n  millstream config check \
         /etc/millstream/broker.toml\n  millstream config check broker.toml --set num.partitions=8\n  \
         millstream config check /opt/kafka/config/server.properties"
)]
pub(crate) struct Arguments {
    /// TOML or Apache Kafka's server.properties, as for `millstream start --config`
    file: PathBuf,
    /// Set a setting, overriding the file and the environment; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let command_line = CommandLine { settings: arguments.settings.clone(), ..CommandLine::default() };
    let mut config = start::load_config(Some(&arguments.file), &command_line).map_err(Failure::failed)?;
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
