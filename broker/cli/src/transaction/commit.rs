//! `millstream transaction commit`.

use super::hanging::Hanging;
use crate::brokers::Brokers;
use crate::failure::Failure;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream transaction commit --hanging
  millstream transaction commit --hanging --topic orders --silent-for 60")]
pub(crate) struct Arguments {
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    hanging: Hanging,
    /// Commit without proof from the coordinator's log; records of aborted transactions may become visible
    #[arg(long, requires = "topic")]
    force: bool,
    /// Has no effect, because this command does not prompt
    #[arg(short, long)]
    yes: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    if !arguments.hanging.hanging {
        let usage = Failure::usage("only its producer can commit a transaction that is in progress");
        return Err(usage.hint("add --hanging to commit transactions that no coordinator will end"));
    }
    arguments.hanging.end(&mut arguments.brokers.connect()?, true, arguments.force)
}
