//! `millstream acl remove`.

use cluster::access::{Operation, ResourceType};
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::bindings::Bindings;
use super::format_acl;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{Output, remark};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream acl remove --allow-principal User:alice --operation read --topic orders
  millstream acl remove --topic orders
  millstream acl remove --topic orders --resource-pattern-type match

Without a principal, all ACLs of the specified resources are removed, or those for --operation.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    rules: Bindings,
    /// Has no effect, because this command does not prompt
    #[arg(short, long, alias = "force")]
    yes: bool,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let rules = &arguments.rules;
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
    let results = client.retry(|client| client.delete_acls(filters.clone()))?;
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
                Ok(acl) => output.message(&format!("removed {}", format_acl(&acl)))?,
                Err(error) => failures.push(error.into()),
            }
        }
    }
    output.flush()?;
    report_all(failures)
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
