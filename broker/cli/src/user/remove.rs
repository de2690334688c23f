//! `millstream user remove`.

use client::Client;
use client::error::ClientError;

use super::Mechanism;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{Output, remark};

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
    /// Has no effect, because this command does not prompt
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut output = Output::report();
    let mut failures = Vec::new();
    for name in &arguments.names {
        match remove(&mut client, name, arguments.mechanism) {
            Ok(true) => output.message(&format!("{name} removed"))?,
            Ok(false) => {
                output.message(&format!("{name} removed for this mechanism, but still has another"))?
            }
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}

/// Returns whether the user has no credential left.
fn remove(client: &mut Client, name: &str, mechanism: Option<Mechanism>) -> Result<bool, ClientError> {
    let Some(mechanism) = mechanism else { return remove_all(client, name).map(|()| true) };
    let code = mechanism.hash().code();
    // Describing users needs its own permission, so a failure only leaves the message less specific.
    let has_other =
        client.user(name).is_ok_and(|user| user.credential_infos.iter().any(|it| it.mechanism != code));
    client.retry(|client| client.remove_password(name, code))?;
    Ok(!has_other)
}

fn remove_all(client: &mut Client, name: &str) -> Result<(), ClientError> {
    let credentials = client.retry(|client| client.user(name))?.credential_infos;
    for (count, credential) in credentials.iter().enumerate() {
        let removed = client.retry(|client| client.remove_password(name, credential.mechanism));
        if removed.is_err() && count > 0 {
            let left = Mechanism::of_code(credential.mechanism).map_or("another mechanism", Mechanism::name);
            remark(&format!("one credential of {name} was removed, but the one for {left} is left"));
        }
        removed?;
    }
    Ok(())
}
