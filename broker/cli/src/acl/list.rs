//! `millstream acl list`.

use serde::Serialize;

use super::resources::Resources;
use super::{enum_names, principal};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table, remark};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream acl list
  millstream acl list --principal User:alice
  millstream acl list --topic orders --resource-pattern-type match")]
pub(crate) struct Arguments {
    #[command(flatten)]
    resources: Resources,
    /// List only the ACLs of this principal; may be repeated
    #[arg(long, value_parser = principal)]
    principal: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    acls: Vec<Row<'a>>,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Row<'a> {
    resource_type: &'static str,
    resource_name: &'a str,
    pattern_type: &'static str,
    principal: &'a str,
    host: &'a str,
    operation: &'static str,
    permission_type: &'static str,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut acls = Vec::new();
    for filter in arguments.resources.filters() {
        acls.extend(client.retry(|client| client.acls(&filter))?);
    }
    let is_wanted =
        |name: &str| arguments.principal.is_empty() || arguments.principal.iter().any(|it| it == name);
    let rows = acls.iter().filter(|acl| is_wanted(&acl.principal)).map(|acl| {
        let [resource_type, pattern_type, operation, permission_type] = enum_names(acl);
        let (resource_name, principal, host) = (&*acl.resource_name, &*acl.principal, &*acl.host);
        Row { resource_type, resource_name, pattern_type, principal, host, operation, permission_type }
    });
    let mut rows: Vec<Row<'_>> = rows.collect();
    rows.sort();
    rows.dedup();
    if rows.is_empty() && !(arguments.principal.is_empty() && arguments.resources.all().is_empty()) {
        remark("no ACL matches; --resource-pattern-type match includes prefixed and wildcard ACLs");
    }
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, acls: rows })?;
        return output.flush();
    }
    let mut table =
        Table::new(&["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "HOST", "OPERATION", "PERMISSION"]);
    for row in rows {
        let cells = [row.resource_type, row.resource_name, row.pattern_type, row.principal, row.host];
        let cells = cells.into_iter().chain([row.operation, row.permission_type]);
        table.row(cells.map(str::to_owned).collect());
    }
    output.table(&table)?;
    output.flush()
}
