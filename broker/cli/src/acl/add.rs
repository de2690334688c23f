//! `millstream acl add`.

use cluster::access::PermissionType;
use protocol::messages::AccessControlEntryRecord;

use super::bindings::Bindings;
use super::format_acl;
use super::groups_claim::GroupsClaim;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream acl add --allow-principal User:alice --operation read --topic orders
  millstream acl add --allow-principal User:shop --producer --topic shop. --resource-pattern-type prefixed
  millstream acl add --allow-principal User:billing --consumer --topic orders --group billing
  millstream acl add --allow-principal User:billing --operation read --subject orders-value
  millstream acl add --deny-principal 'User:*' --deny-host 10.9.0.0/16 --topic '*'")]
pub(crate) struct Arguments {
    #[command(flatten)]
    rules: Bindings,
    #[command(flatten)]
    groups_claim: GroupsClaim,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    if !arguments.rules.has_principal() {
        return Err(Failure::usage("no principal was specified for the ACL")
            .hint("specify one with --allow-principal or --deny-principal"));
    }
    let creations = arguments.rules.all()?;
    let mut client = arguments.brokers.connect()?;
    let for_groups = Vec::from_iter(creations.iter().filter(|acl| acl.principal.starts_with("Group:")));
    if !for_groups.is_empty() {
        // An ALLOW that matches nobody reveals nothing.
        let denies = for_groups.iter().any(|acl| acl.permission_type == PermissionType::Deny.code());
        arguments.groups_claim.check(&mut client, denies)?;
    }
    let outcomes = client.retry(|client| client.create_acls(&creations))?;
    let mut output = Output::report();
    let mut failures = Vec::new();
    for (creation, outcome) in creations.into_iter().zip(outcomes) {
        let acl = AccessControlEntryRecord {
            resource_type: creation.resource_type,
            resource_name: creation.resource_name,
            pattern_type: creation.resource_pattern_type,
            principal: creation.principal,
            host: creation.host,
            operation: creation.operation,
            permission_type: creation.permission_type,
            ..AccessControlEntryRecord::default()
        };
        match outcome {
            Ok(()) => output.message(&format!("added {}", format_acl(&acl)))?,
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}
