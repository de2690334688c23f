//! `millstream transaction`: who writes in transactions, where they stand, and an end to those that hang.

use super::failure::Failure;

mod abort;
mod commit;
mod describe;
mod hanging;
mod history;
mod list;
mod recorded;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List transactional ids, or transactions that hang
    List(list::Arguments),
    /// Show a transactional id's producer and transaction
    Describe(describe::Arguments),
    /// Abort a producer's transaction and shut the producer out, or abort transactions that hang
    Abort(abort::Arguments),
    /// Commit transactions that hang although their coordinator recorded a commit
    Commit(commit::Arguments),
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Describe(arguments) => describe::run(arguments),
        Command::Abort(arguments) => abort::run(arguments),
        Command::Commit(arguments) => commit::run(arguments),
    }
}

fn no_such_id(id: &str) -> Failure {
    Failure::failed(format!("there is no transactional id {id}"))
        .next("`millstream transaction list` shows what there is")
}
