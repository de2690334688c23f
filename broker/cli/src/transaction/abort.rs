//! `millstream transaction abort`.

use super::hanging::Hanging;
use super::no_such_id;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;
use crate::selection::distinct;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream transaction abort billing-1
  millstream transaction abort --hanging --topic orders")]
pub(crate) struct Arguments {
    /// The transactional IDs whose producers are fenced
    #[arg(required_unless_present_any = ["hanging", "transactional_id"])]
    #[arg(conflicts_with = "hanging", value_name = "ID")]
    ids: Vec<String>,
    /// A transactional ID, as in Kafka's scripts; may be repeated
    #[arg(long, value_name = "ID", conflicts_with = "hanging")]
    transactional_id: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    hanging: Hanging,
    /// Also abort transactions for which the coordinator recorded a commit; their records are lost
    #[arg(long, requires = "hanging")]
    force: bool,
    /// Has no effect, because this command does not prompt
    #[arg(short, long)]
    yes: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let ids = distinct(arguments.ids.iter().chain(&arguments.transactional_id));
    let mut states = Vec::new();
    for id in &ids {
        // Check that the ID exists, because InitProducerId would create it.
        let found = client.retry(|client| client.transaction(id))?.ok_or_else(|| no_such_id(id))?;
        states.push(found.transaction_state);
    }
    let mut output = Output::report();
    let mut failures = Vec::new();
    for (id, state) in ids.iter().zip(states) {
        let outcome = match state.as_str() {
            "Ongoing" | "PrepareAbort" | "PrepareEpochFence" => "aborted",
            "PrepareCommit" => "was already committing, so nothing was aborted; its producer is fenced",
            _ => "had no open transaction, so nothing was aborted; its producer is fenced",
        };
        match client.retry(|client| client.fence_producer(id)) {
            Ok(()) => output.message(&format!("{id} {outcome}"))?,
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
