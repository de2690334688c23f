//! `millstream transaction`: lists and describes transactions, and ends hanging ones.

use crate::failure::Failure;

mod abort;
mod commit;
mod describe;
mod hanging;
mod list;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List transactional IDs, or hanging transactions
    #[command(visible_alias = "ls")]
    List(list::Arguments),
    /// Show the producer and current transaction of a transactional ID
    Describe(describe::Arguments),
    /// Abort a producer's transaction and fence the producer, or abort hanging transactions
    #[command(alias = "force-terminate")]
    Abort(abort::Arguments),
    /// Commit hanging transactions for which the coordinator recorded a commit
    Commit(commit::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Describe(arguments) => describe::run(arguments),
        Command::Abort(arguments) => abort::run(arguments),
        Command::Commit(arguments) => commit::run(arguments),
    }
}

fn no_such_id(id: &str) -> Failure {
    Failure::failed(format!("there is no transactional id {id}"))
        .hint("list the transactional IDs with `millstream transaction list`")
}
