//! `millstream user`: manages the SCRAM credentials stored in the cluster.

use security::sasl::scram::Hash;

use crate::failure::Failure;

mod add;
mod list;
mod remove;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List users and their SCRAM mechanisms
    #[command(visible_alias = "ls")]
    List(list::Arguments),
    /// Add a user, or change a user's password
    #[command(visible_alias = "create", alias = "update")]
    Add(add::Arguments),
    /// Remove users
    #[command(visible_aliases = ["rm", "delete"])]
    Remove(remove::Arguments),
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => list::run(arguments),
        Command::Add(arguments) => add::run(arguments),
        Command::Remove(arguments) => remove::run(arguments),
    }
}

/// A SCRAM mechanism.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Mechanism {
    #[value(name = "SCRAM-SHA-256")]
    ScramSha256,
    #[value(name = "SCRAM-SHA-512")]
    ScramSha512,
}

impl Mechanism {
    const ALL: [Self; 2] = [Self::ScramSha256, Self::ScramSha512];

    fn hash(self) -> Hash {
        match self {
            Self::ScramSha256 => Hash::Sha256,
            Self::ScramSha512 => Hash::Sha512,
        }
    }

    fn of_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.hash().code() == code)
    }

    fn name(self) -> &'static str {
        match self {
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}
