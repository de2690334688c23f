//! `millstream schema level`.

use serde_json::json;

use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output};
use crate::subjects;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream schema level orders-value
  millstream schema level orders-value --set FULL_TRANSITIVE
  millstream schema level --set NONE

With BACKWARD, a new schema must read what the latest version wrote. FORWARD is the reverse, and FULL is both. \
A transitive level compares with all versions.")]
pub(crate) struct Arguments {
    /// The subject; without one, the default for subjects that have no level of their own
    #[arg(value_parser = subjects::subject)]
    subject: Option<String>,
    /// The new level
    #[arg(long, alias = "level", value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    set: Option<String>,
    /// Return to the default, by removing the level and the other registry settings of the subject
    #[arg(long, conflicts_with = "set", requires = "subject")]
    reset: bool,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (mut client, subject) = (arguments.brokers.connect()?, arguments.subject.as_deref());
    if arguments.reset {
        client.delete_registry_config(subject)?;
    }
    let level = match arguments.set.as_deref().map(str::to_uppercase) {
        Some(level) => client.set_compatibility_level(subject, &level).map(|()| level)?,
        None => client.compatibility_level(subject)?,
    };
    let mut output = Output::report();
    if arguments.json {
        output.json(&json!({ "version": JSON_VERSION, "subject": subject, "level": level }))?;
    } else {
        output.message(&format!("{}: {level}", subject.unwrap_or("default")))?;
    }
    output.flush()
}
