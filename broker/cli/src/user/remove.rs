//! `millstream user remove`.

use client::admin::Client;
use client::error::ClientError;

use super::Mechanism;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Existing connections of the user stay open.

Examples:
  millstream user remove alice
  millstream user remove alice --mechanism SCRAM-SHA-256")]
pub(crate) struct Arguments {
    /// The users to remove
    #[arg(required = true, value_name = "USER")]
    names: Vec<String>,
    /// Remove only the credential for this mechanism; defaults to all
    #[arg(long, value_enum, ignore_case = true)]
    mechanism: Option<Mechanism>,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut output = Output::stdout();
    let mut failures = Vec::new();
    for name in &arguments.names {
        match remove(&mut client, name, arguments.mechanism) {
            Ok(()) => output.line(&format!("{name} removed"))?,
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}

fn remove(client: &mut Client, name: &str, mechanism: Option<Mechanism>) -> Result<(), ClientError> {
    let codes = match mechanism {
        Some(mechanism) => vec![mechanism.hash().code()],
        None => {
            client.retry(|client| client.user(name))?.credential_infos.iter().map(|it| it.mechanism).collect()
        }
    };
    codes.into_iter().try_for_each(|code| client.retry(|client| client.remove_password(name, code)))
}
