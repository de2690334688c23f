//! `millstream acl remove`.

use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::rules::Rules;
use super::said;
use crate::cli::client::{Brokers, Client};
use crate::cli::failure::Failure;
use crate::cli::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream acl remove --allow-principal User:alice --operation read --topic orders
  millstream acl remove --topic orders
  millstream acl remove --topic orders --resource-pattern-type match

Without a principal, all ACLs of the specified resources are removed.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    rules: Rules,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let rules = &arguments.rules;
    let filters = if rules.names_somebody() {
        rules.all()?.into_iter().map(exactly).collect()
    } else if rules.resources.all().is_empty() {
        return Err(Failure::usage("no resource or principal was specified, which would remove every ACL")
            .next("specify the resources, for example with --topic '*'"));
    } else {
        rules.resources.filters()
    };
    let mut client = Client::connect(&arguments.brokers)?;
    let deleted = client.retry(|client| client.delete_acls(filters.clone()))?;
    let mut output = Output::stdout();
    for acl in &deleted {
        output.line(&format!("removed {}", said(acl)))?;
    }
    output.flush()?;
    if deleted.is_empty() {
        return Err(Failure::failed("there is no such ACL").next("list the existing ACLs with `millstream acl list`"));
    }
    Ok(())
}

fn exactly(acl: AclCreation) -> DeleteAclsFilter {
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
