//! `millstream acl test`: runs the broker's authorizer locally on the ACLs fetched from the cluster.

use client::admin::acls::any_acl;
use cluster::access::{Acls, Authorizer, ClientIdentity, Operation, Principal, Resource, Rule, UserGroups};
use core::net::IpAddr;
use protocol::ids::Uuid;
use protocol::messages::AccessControlEntryRecord;
use serde::Serialize;

use super::groups_claim::GroupsClaim;
use super::resources::Resources;
use super::{format_acl, operation};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output};

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millstream acl test --principal User:alice --operation read --topic orders\n  \
     millstream acl test --principal User:alice --host 10.0.0.7 --operation alter --cluster\n\nExits \
     with 1 if any operation is denied. The check ignores super.users (who may do everything) and \
     allow.everyone.if.no.acl.found, because brokers do not expose these settings."
)]
pub(crate) struct Arguments {
    /// The principal to check, such as User:alice
    #[arg(long)]
    principal: Principal,
    /// A group that the user's token lists, such as ops for the ACLs of Group:ops; may be repeated
    #[arg(long, value_name = "NAME")]
    member_of: Vec<String>,
    /// The IP address that the principal connects from
    #[arg(long, default_value = "127.0.0.1")]
    host: IpAddr,
    /// The operation to check: read, write, create, delete, alter, describe ...
    #[arg(long, value_parser = operation)]
    operation: Operation,
    #[command(flatten)]
    resources: Resources,
    #[command(flatten)]
    groups_claim: GroupsClaim,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    decisions: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    resource_type: &'static str,
    resource_name: &'a str,
    allowed: bool,
    /// The deciding ACL. Null if none applies.
    acl: Option<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let resources = arguments.resources.all();
    if resources.is_empty() {
        return Err(Failure::usage("no resource was specified")
            .hint("specify one with --topic, --group, --cluster or --transactional-id"));
    }
    let groups = UserGroups::from_names(&arguments.member_of)
        .map_err(|error| Failure::usage(format!("invalid --member-of: {error}")))?;
    let mut client = arguments.brokers.connect()?;
    let acls = client.retry(|client| client.acls(&any_acl()))?;
    let numbered = |(at, acl)| AccessControlEntryRecord { id: Uuid::from_u64_pair(0, at), ..acl };
    let acls: Acls = (1..).zip(acls).map(numbered).collect();
    let caller = ClientIdentity { principal: &arguments.principal, groups: &groups, address: arguments.host };
    if groups != UserGroups::None || arguments.principal.is_group() {
        let depends_on_groups = resources.iter().any(|&(kind, name)| {
            let allows = |caller| {
                Authorizer::default()
                    .authorize(&acls, caller, arguments.operation, Resource { kind, name })
                    .allows()
            };
            allows(caller) != allows(ClientIdentity { groups: &UserGroups::None, ..caller })
        });
        arguments.groups_claim.check(&mut client, depends_on_groups)?;
    }
    let mut output = Output::report();
    let (mut decisions, mut denied) = (Vec::new(), Vec::new());
    for (kind, name) in resources {
        let resource = Resource { kind, name };
        let decision = Authorizer::default().authorize(&acls, caller, arguments.operation, resource);
        let access =
            format!("{} {} on {}:{name}", arguments.principal, arguments.operation.name(), kind.name());
        let acl = match decision {
            Rule::Allowed { by } | Rule::Denied { by } => acls.get(by).map(format_acl),
            _ => None,
        };
        let (allowed, reason) = (decision.allows(), acl.as_deref().unwrap_or("no ACL allows it"));
        if !allowed {
            denied.push(Failure::failed(format!("denied: {access}: {reason}")));
        } else if !arguments.json {
            output.message(&format!("allowed: {access}: {reason}"))?;
        }
        decisions.push(Row { resource_type: kind.name(), resource_name: name, allowed, acl });
    }
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, decisions })?;
    }
    output.flush()?;
    report_all(denied)
}
