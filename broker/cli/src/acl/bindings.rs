//! Command line options that describe the ACL bindings to add or remove.

use cluster::access::{CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, WILDCARD};
use protocol::messages::create_acls_request::AclCreation;

use super::resources::{Pattern, Resources};
use super::{operation, principal};
use crate::failure::Failure;

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("topic_or_subject").args(["topic", "subject"]).multiple(true)))]
pub(super) struct Bindings {
    #[command(flatten)]
    pub(super) resources: Resources,
    /// Principal to allow, such as User:alice; 'User:*' matches all users
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    allow_principal: Vec<String>,
    /// Principal to deny; deny takes precedence over allow
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    deny_principal: Vec<String>,
    /// Host to allow: an IP address, or a network such as 10.0.0.0/8; defaults to all hosts
    #[arg(long, value_name = "HOST", requires = "allow_principal")]
    allow_host: Vec<String>,
    /// Host to deny; defaults to all hosts
    #[arg(long, value_name = "HOST", requires = "deny_principal")]
    deny_host: Vec<String>,
    /// Operation: read, write, create, delete, alter, describe ...; defaults to all operations
    #[arg(long, value_parser = operation, conflicts_with_all = ["producer", "consumer"])]
    pub(super) operation: Vec<Operation>,
    /// Allow the operations that a producer needs on --topic, --subject and --transactional-id
    #[arg(long, requires_all = ["topic_or_subject", "allow_principal"], conflicts_with = "deny_principal")]
    pub(super) producer: bool,
    /// With --producer, also allow idempotent writes
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// Allow the operations that a consumer needs on --topic, --subject and --group
    #[arg(long, requires_all = ["topic_or_subject", "allow_principal"], conflicts_with = "deny_principal")]
    pub(super) consumer: bool,
}

impl Bindings {
    pub(super) fn has_principal(&self) -> bool {
        !self.allow_principal.is_empty() || !self.deny_principal.is_empty()
    }

    /// Returns an ACL for every combination of the given resources, operations, principals and hosts.
    pub(super) fn all(&self) -> Result<Vec<AclCreation>, Failure> {
        if matches!(self.resources.resource_pattern_type, Pattern::Any | Pattern::Match) {
            return Err(Failure::usage("the pattern type of an ACL must be literal or prefixed")
                .hint("use --resource-pattern-type literal or --resource-pattern-type prefixed"));
        }
        if self.consumer && self.resources.has_topic_without_group() {
            return Err(Failure::usage("--consumer needs --group to read a --topic"));
        }
        let mut resources = self.resources.all();
        if self.idempotent && !resources.contains(&(ResourceType::Cluster, CLUSTER_NAME)) {
            resources.push((ResourceType::Cluster, CLUSTER_NAME));
        }
        if resources.is_empty() {
            return Err(Failure::usage("no resource was specified for the ACL").hint(
                "specify one with --topic, --group, --subject, --cluster, --transactional-id, \
                     --delegation-token or --user-principal",
            ));
        }
        let mut all = Vec::new();
        for (kind, name) in resources {
            for operation in self.operations(kind, name) {
                let sides = [
                    (PermissionType::Allow, &self.allow_principal, &self.allow_host),
                    (PermissionType::Deny, &self.deny_principal, &self.deny_host),
                ];
                for (permission, principals, hosts) in sides {
                    let anywhere = [WILDCARD.to_owned()];
                    let hosts = if hosts.is_empty() { &anywhere[..] } else { hosts };
                    let pairs = principals.iter().flat_map(|who| hosts.iter().map(move |host| (who, host)));
                    all.extend(pairs.map(|(principal, host)| AclCreation {
                        resource_type: kind.code(),
                        resource_name: name.to_owned(),
                        resource_pattern_type: match kind {
                            ResourceType::Cluster => PatternType::Literal.code(),
                            _ => self.resources.pattern_of(kind, name).code(),
                        },
                        principal: principal.clone(),
                        host: host.clone(),
                        operation: operation.code(),
                        permission_type: permission.code(),
                    }));
                }
            }
        }
        Ok(all)
    }

    fn operations(&self, kind: ResourceType, name: &str) -> Vec<Operation> {
        use Operation::*;
        if !self.producer && !self.consumer {
            return if self.operation.is_empty() { vec![All] } else { self.operation.clone() };
        }
        if self.resources.is_subject(kind, name) {
            return if self.producer { vec![Read, Write] } else { vec![Read] };
        }
        let producer_operations: &[Operation] = match kind {
            ResourceType::Topic => &[Write, Describe, Create],
            ResourceType::TransactionalId => &[Write, Describe],
            ResourceType::Cluster if self.idempotent => &[IdempotentWrite],
            _ => &[],
        };
        let consumer_operations: &[Operation] = match kind {
            ResourceType::Topic => &[Read, Describe],
            ResourceType::Group => &[Read],
            _ => &[],
        };
        let mut operations = if self.producer { producer_operations.to_vec() } else { Vec::new() };
        let others = consumer_operations.iter().filter(|it| self.consumer && !operations.contains(it));
        let others: Vec<_> = others.copied().collect();
        operations.extend(others);
        operations
    }
}
