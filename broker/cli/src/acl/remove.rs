//! `millstream acl remove`.

use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::delete_acls_request::DeleteAclsFilter;

use super::bindings::Bindings;
use super::format_acl;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream acl remove --allow-principal User:alice --operation read --topic orders
  millstream acl remove --topic orders
  millstream acl remove --topic orders --resource-pattern-type match

Without a principal, all ACLs of the specified resources are removed.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    rules: Bindings,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let rules = &arguments.rules;
    let filters = if rules.has_principal() {
        rules.all()?.into_iter().map(exact_filter).collect()
    } else if rules.resources.all().is_empty() {
        return Err(Failure::usage("no resource or principal was specified, which would remove every ACL")
            .hint("specify the resources, for example with --topic '*'"));
    } else {
        rules.resources.filters()
    };
    let mut client = arguments.brokers.connect()?;
    let deleted = client.retry(|client| client.delete_acls(filters.clone()))?;
    let mut output = Output::stdout();
    for acl in &deleted {
        output.line(&format!("removed {}", format_acl(acl)))?;
    }
    output.flush()?;
    if deleted.is_empty() {
        return Err(
            Failure::failed("there is no such ACL").hint("list the existing ACLs with `millstream acl list`")
        );
    }
    Ok(())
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
