//! `millstream config set` and `unset`.

use client::admin::{Alteration, Operation};
use settings::units;

use super::{ResourceSelector, connect};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::Output;

#[derive(clap::Args)]
#[command(
    after_help = "The changes are applied atomically. Other settings are left unchanged. Sizes and durations may
have units. A broker setting that is not dynamic is rejected. A dynamic one that Millstream does not use, \
such as num.io.threads, is stored but has no effect.

Examples:
  millstream config set topic orders retention.ms=7d segment.bytes=512M
  millstream config set topic users cleanup.policy+=compact
  millstream config set group billing consumer.session.timeout.ms=50000
  millstream config set client-metrics all metrics=* interval.ms=30000
  millstream config set broker-loggers 1 millstream::net=DEBUG
  millstream config set broker all message.max.bytes=2097152 --dry-run"
)]
pub struct Set {
    #[command(flatten)]
    selector: ResourceSelector,
    /// KEY=VALUE sets a value; KEY+=VALUE appends to a list, and KEY-=VALUE removes from it
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = alteration)]
    changes: Vec<Alteration>,
    #[command(flatten)]
    brokers: Brokers,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream config unset topic orders retention.ms
  millstream config unset broker 1 message.max.bytes log.segment.bytes")]
pub struct Unset {
    #[command(flatten)]
    selector: ResourceSelector,
    /// The settings to reset
    #[arg(required = true, value_name = "KEY")]
    names: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Validate the changes without applying them
    #[arg(long)]
    dry_run: bool,
}

/// `is_secret` selects, by name, the settings whose values are not printed.
pub fn set(arguments: &Set, is_secret: fn(&str) -> bool) -> Result<(), Failure> {
    alter(&arguments.selector, &arguments.changes, &arguments.brokers, arguments.dry_run, is_secret)
}

pub fn unset(arguments: &Unset, is_secret: fn(&str) -> bool) -> Result<(), Failure> {
    let delete = |name: &String| Alteration { name: name.clone(), operation: Operation::Delete, value: None };
    let changes: Vec<Alteration> = arguments.names.iter().map(delete).collect();
    alter(&arguments.selector, &changes, &arguments.brokers, arguments.dry_run, is_secret)
}

fn alter(
    selector: &ResourceSelector,
    changes: &[Alteration],
    brokers: &Brokers,
    dry_run: bool,
    is_secret: fn(&str) -> bool,
) -> Result<(), Failure> {
    let resource = selector.resource()?;
    let mut client = connect(brokers, &resource)?;
    client.alter_configs(&resource, changes, dry_run).map_err(|error| selector.failed(error))?;
    let mut output = Output::report();
    for change in changes {
        output.line(&format_change(selector, change, dry_run, is_secret))?;
    }
    output.flush()
}

fn format_change(
    selector: &ResourceSelector,
    change: &Alteration,
    dry_run: bool,
    is_secret: fn(&str) -> bool,
) -> String {
    let (name, value) = (&change.name, change.value.as_deref().unwrap_or_default());
    let value = if is_secret(name) { "[hidden]" } else { value };
    let what = match change.operation {
        Operation::Set => format!("{name}={value}"),
        Operation::Append => format!("{name}+={value}"),
        Operation::Subtract => format!("{name}-={value}"),
        Operation::Delete => format!("{name} back to its default"),
    };
    let done = if dry_run { "could be changed" } else { "changed" };
    format!("{selector} {done}: {what}")
}

/// Parses one change and converts its unit. The value may be empty or contain another `=`.
fn alteration(text: &str) -> Result<Alteration, String> {
    let expected = || "expected KEY=VALUE, such as retention.ms=86400000".to_owned();
    let (name, value) = text.split_once('=').ok_or_else(expected)?;
    let (name, operation) = match (name.strip_suffix('+'), name.strip_suffix('-')) {
        (Some(name), _) => (name, Operation::Append),
        (_, Some(name)) => (name, Operation::Subtract),
        _ => (name, Operation::Set),
    };
    match name.trim() {
        "" => Err(expected()),
        name => {
            let value = Some(units::to_plain_value(name, value)?);
            Ok(Alteration { name: name.to_owned(), operation, value })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_selects_the_operation() {
        let is = |text, name: &str, operation, value: &str| {
            let value = Some(value.to_owned());
            assert_eq!(alteration(text), Ok(Alteration { name: name.to_owned(), operation, value }));
        };
        is("retention.ms=1000", "retention.ms", Operation::Set, "1000");
        is("retention.ms=7 days", "retention.ms", Operation::Set, "604800000");
        is("segment.bytes=512M", "segment.bytes", Operation::Set, "536870912");
        is(" a = b=c", "a", Operation::Set, " b=c");
        is("a=", "a", Operation::Set, "");
        is("cleanup.policy+=compact", "cleanup.policy", Operation::Append, "compact");
        is("cleanup.policy-=compact", "cleanup.policy", Operation::Subtract, "compact");
        for bad in ["retention.ms", "=1", "+=1", "-=1", " =1", "retention.ms=50us", "segment.bytes=5m"] {
            assert!(alteration(bad).is_err(), "{bad}");
        }
    }
}
