//! `millstream group delete`.

use client::error::ClientError;
use protocol::error_code::ErrorCode;

use super::GroupNames;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("groups").args(["names", "group"]).multiple(true).required(true)))]
#[command(after_help = "Examples:
  millstream group delete billing
  millstream group delete billing old-billing")]
pub(crate) struct Arguments {
    #[command(flatten)]
    groups: GroupNames,
    /// Has no effect, because this command does not prompt
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let names = arguments.groups.get();
    let mut output = Output::report();
    let mut failures = Vec::new();
    for name in &names {
        match client.retry(|client| client.delete_group(name)) {
            Ok(()) => output.message(&format!("{name} deleted"))?,
            Err(error) => failures.push(explain(error)),
        }
    }
    output.flush()?;
    report_all(failures)
}

fn explain(error: ClientError) -> Failure {
    let hint = match error.code() {
        Some(ErrorCode::GROUP_ID_NOT_FOUND) => "list the groups with `millstream group list`",
        Some(ErrorCode::NON_EMPTY_GROUP) => {
            "stop its consumers; `millstream group remove-members` removes stopped ones immediately"
        }
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}
