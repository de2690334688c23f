//! `millstream group delete`.

use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream group delete billing
  millstream group delete billing old-billing")]
pub(crate) struct Arguments {
    /// The groups to delete
    #[arg(required = true, value_name = "GROUP")]
    names: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut output = Output::stdout();
    let mut failures = Vec::new();
    for name in &arguments.names {
        match client.retry(|client| client.delete_group(name)) {
            Ok(()) => output.line(&format!("{name} deleted"))?,
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}
