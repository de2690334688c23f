//! `millstream transaction abort`.

use super::hanging::Hanging;
use super::no_such_id;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream transaction abort billing-1
  millstream transaction abort --hanging --topic orders")]
pub(crate) struct Arguments {
    /// The transactional IDs whose producers are fenced
    #[arg(required_unless_present = "hanging", conflicts_with = "hanging", value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    hanging: Hanging,
    /// Also abort transactions for which the coordinator recorded a commit; their records are lost
    #[arg(long, requires = "hanging")]
    force: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    for id in &arguments.ids {
        // Check that the ID exists, because InitProducerId would create it.
        client.retry(|client| client.transaction(id))?.ok_or_else(|| no_such_id(id))?;
    }
    let mut output = Output::stdout();
    let mut failures = Vec::new();
    for id in &arguments.ids {
        match client.retry(|client| client.fence_producer(id)) {
            Ok(()) => output.line(&format!("{id} aborted"))?,
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)?;
    if arguments.hanging.hanging {
        arguments.hanging.end(&mut client, false, arguments.force)?;
    }
    Ok(())
}
