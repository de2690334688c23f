//! `millstream acl remove`.

use std::collections::BTreeSet;

use client::Client;
use client::admin::acls::Deletion;
use cluster::access::{Operation, PermissionType, ResourceType};
use protocol::messages::AccessControlEntryRecord;
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::bindings::Bindings;
use super::format_acl;
use crate::brokers::Brokers;
use crate::consent::{Consent, DRY_RUN};
use crate::failure::{Failure, report_all};
use crate::output::{Output, count, remark};

#[derive(clap::Args)]
#[command(mut_arg("yes", |yes| yes.alias("force")))]
#[command(after_help = "Examples:
  millstream acl remove --allow-principal User:alice --operation read --topic orders
  millstream acl remove --topic orders --dry-run
  millstream acl remove --topic orders --resource-pattern-type match --yes

Without a principal, all ACLs of the specified resources are removed, or those for --operation. That \
includes every DENY, so the command lists them and prompts for confirmation.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    rules: Bindings,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { rules, consent, .. } = arguments;
    let filters: Vec<DeleteAclsFilter> = if rules.has_principal() {
        rules.all()?.into_iter().map(exact_filter).collect()
    } else if rules.resources.all().is_empty() {
        return Err(Failure::usage("no resource or principal was specified, which would remove every ACL")
            .hint("specify the resources, for example with --topic '*'"));
    } else {
        rules
            .resources
            .filters()
            .iter()
            .flat_map(|filter| with_operations(filter, &rules.operation))
            .collect()
    };
    let mut client = arguments.brokers.connect()?;
    let results = if consent.dry_run {
        find(&mut client, &filters)?.into_iter().map(|acls| acls.into_iter().map(Ok).collect()).collect()
    } else if consent.yes || rules.has_principal() {
        client.retry(|client| client.delete_acls(filters.clone()))?
    } else {
        confirm_and_delete(&mut client, &filters, consent)?
    };
    let done = if consent.dry_run { "would remove" } else { "removed" };
    let (mut output, mut failures) = (Output::report(), Vec::new());
    let has_matches = results.iter().any(|deletions| !deletions.is_empty());
    for (filter, deletions) in filters.iter().zip(results) {
        // The two roles share an ACL, so removing one leaves the other incomplete.
        if deletions.is_empty() && has_matches && (rules.producer || rules.consumer) {
            remark(&no_such_acl(filter));
        } else if deletions.is_empty() {
            let hint = "list the existing ACLs with `millstream acl list`";
            failures.push(Failure::failed(no_such_acl(filter)).hint(hint));
        }
        for deletion in deletions {
            match deletion {
                Ok(acl) => output.message(&format!("{done} {}", format_acl(&acl)))?,
                Err(error) => failures.push(error.into()),
            }
        }
    }
    if consent.dry_run {
        output.line(DRY_RUN)?;
    }
    output.flush()?;
    report_all(failures)
}

/// Returns the ACLs of each filter. As in a deletion, one that several match belongs to the first.
fn find(
    client: &mut Client,
    filters: &[DeleteAclsFilter],
) -> Result<Vec<Vec<AccessControlEntryRecord>>, Failure> {
    let mut seen = BTreeSet::new();
    let of_filter = |filter| {
        let mut acls = client.retry(|client| client.acls(filter))?;
        acls.retain(|acl| seen.insert(format_acl(acl)));
        Ok(acls)
    };
    filters.iter().map(of_filter).collect()
}

/// Deletes only the ACLs that it has shown, and none that is added while the prompt waits.
fn confirm_and_delete(
    client: &mut Client,
    filters: &[DeleteAclsFilter],
    consent: &Consent,
) -> Result<Vec<Vec<Deletion>>, Failure> {
    let found = find(client, filters)?;
    let all = Vec::from_iter(found.iter().flatten());
    let mut results = Vec::new();
    if !all.is_empty() {
        all.iter().for_each(|acl| remark(&format!("this matches {}", format_acl(acl))));
        let denials = all.iter().filter(|it| it.permission_type == PermissionType::Deny.code()).count();
        let action = format!("removing {} ({denials} DENY)", count(all.len() as u64, "ACL"));
        consent.confirm(&action, "remove")?;
        let exact = Vec::from_iter(all.into_iter().map(creation).map(exact_filter));
        results = client.retry(|client| client.delete_acls(exact.clone()))?;
    }
    let mut results = results.into_iter();
    Ok(found.iter().map(|acls| results.by_ref().take(acls.len()).flatten().collect()).collect())
}

fn creation(acl: &AccessControlEntryRecord) -> AclCreation {
    AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        resource_pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

fn with_operations(filter: &DeleteAclsFilter, operations: &[Operation]) -> Vec<DeleteAclsFilter> {
    let narrowed = |operation: &Operation| DeleteAclsFilter { operation: operation.code(), ..filter.clone() };
    if operations.is_empty() { vec![filter.clone()] } else { operations.iter().map(narrowed).collect() }
}

fn no_such_acl(filter: &DeleteAclsFilter) -> String {
    let principal = filter.principal_filter.as_deref().unwrap_or("any principal");
    let operation = Operation::from_code(filter.operation).map_or("any operation", Operation::name);
    let kind = ResourceType::from_code(filter.resource_type_filter).map_or("UNKNOWN", ResourceType::name);
    let name = filter.resource_name_filter.as_deref().unwrap_or_default();
    format!("there is no such ACL: {principal}, {operation}, {kind}:{name}")
}

fn exact_filter(acl: AclCreation) -> DeleteAclsFilter {
    DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.resource_name),
        pattern_type_filter: acl.resource_pattern_type,
        principal_filter: Some(acl.principal),
        host_filter: Some(acl.host),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}
