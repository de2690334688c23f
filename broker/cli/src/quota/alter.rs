//! `millstream quota set` and `remove`.

use settings::units;

use super::{EntitySelector, format_entity};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Quotas for users and clients: producer_byte_rate and consumer_byte_rate (bytes per \
         second),\nrequest_percentage (of one core's time), controller_mutation_rate (partitions created \
         or deleted per second).\nQuota for IP addresses: connection_creation_rate (new connections per \
         second). Each quota applies per broker.\n\nExamples:\n  millstream quota set --user alice \
         producer_byte_rate=10MB/s consumer_byte_rate=20MiB/s\n  millstream quota set --user alice \
         --client etl request_percentage=50\n  millstream quota set --client-defaults \
         producer_byte_rate=10485760\n  millstream quota set --ip 10.0.0.7 connection_creation_rate=5")]
pub(crate) struct Set {
    #[command(flatten)]
    selector: EntitySelector,
    /// A quota and its value
    #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = change)]
    changes: Vec<(String, f64)>,
    #[command(flatten)]
    brokers: Brokers,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream quota remove --user alice producer_byte_rate
  millstream quota remove --ip-defaults connection_creation_rate")]
pub(crate) struct Remove {
    #[command(flatten)]
    selector: EntitySelector,
    /// The quotas to remove
    #[arg(required = true, value_name = "QUOTA")]
    names: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn set(arguments: &Set) -> Result<(), Failure> {
    let changes = arguments.changes.iter().map(|(name, value)| (name.clone(), Some(*value)));
    alter(&arguments.selector, &changes.collect::<Vec<_>>(), &arguments.brokers, arguments.dry_run)
}

pub(crate) fn remove(arguments: &Remove) -> Result<(), Failure> {
    let changes = arguments.names.iter().map(|name| (name.clone(), None));
    alter(&arguments.selector, &changes.collect::<Vec<_>>(), &arguments.brokers, arguments.dry_run)
}

fn alter(
    selector: &EntitySelector,
    changes: &[(String, Option<f64>)],
    brokers: &Brokers,
    dry_run: bool,
) -> Result<(), Failure> {
    let entity = selector.required()?;
    brokers.connect()?.alter_quotas(&entity, changes, dry_run)?;
    let mut output = Output::report();
    let done = if dry_run { "could be changed" } else { "changed" };
    for (name, value) in changes {
        let what = value.map_or_else(|| format!("{name} removed"), |value| format!("{name}={value}"));
        output.line(&format!("{} {done}: {what}", format_entity(&entity)))?;
    }
    output.flush()
}

fn change(text: &str) -> Result<(String, f64), String> {
    let expected = || "expected QUOTA=VALUE, such as producer_byte_rate=1048576".to_owned();
    let (name, value) = text.split_once('=').ok_or_else(expected)?;
    let value = units::to_plain_value(name.trim(), value)?;
    let value = value.trim().parse::<f64>().ok().filter(|value| value.is_finite()).ok_or_else(expected)?;
    Ok((name.trim().to_owned(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_a_name_and_a_number() {
        assert_eq!(change("request_percentage=12.5"), Ok(("request_percentage".to_owned(), 12.5)));
        assert_eq!(change("producer_byte_rate=10MB/s"), Ok(("producer_byte_rate".to_owned(), 1e7)));
        for bad in ["a", "a=", "a=x", "a=inf", "a=1MB", "producer_byte_rate=10Mb/s"] {
            assert!(change(bad).is_err(), "{bad}");
        }
    }
}
