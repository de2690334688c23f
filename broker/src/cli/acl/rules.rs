//! ACLs to add or to remove, as options.

use cluster::access::{CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType, WILDCARD};
use protocol::messages::create_acls_request::AclCreation;

use super::resources::{Pattern, Resources};
use super::{operation, principal};
use crate::cli::failure::Failure;

#[derive(clap::Args)]
pub(super) struct Rules {
    #[command(flatten)]
    pub(super) resources: Resources,
    /// Who is allowed, as User:alice; 'User:*' is everybody
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    allow_principal: Vec<String>,
    /// Who is denied; that counts more than what is allowed
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    deny_principal: Vec<String>,
    /// From where it is allowed: an address, or a network as 10.0.0.0/8; from anywhere, if not given
    #[arg(long, value_name = "HOST", requires = "allow_principal")]
    allow_host: Vec<String>,
    /// From where it is denied
    #[arg(long, value_name = "HOST", requires = "deny_principal")]
    deny_host: Vec<String>,
    /// What: read, write, create, delete, alter, describe ...; everything, if not given
    #[arg(long, value_parser = operation, conflicts_with_all = ["producer", "consumer"])]
    operation: Vec<Operation>,
    /// All that a producer needs of its --topic, and of its --transactional-id
    #[arg(long, requires_all = ["topic", "allow_principal"], conflicts_with = "deny_principal")]
    producer: bool,
    /// With --producer: that it may be idempotent
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// All that a consumer needs of its --topic and --group
    #[arg(long, requires_all = ["topic", "group", "allow_principal"], conflicts_with = "deny_principal")]
    consumer: bool,
}

impl Rules {
    pub(super) fn names_somebody(&self) -> bool {
        !self.allow_principal.is_empty() || !self.deny_principal.is_empty()
    }

    /// Every combination of what was said.
    pub(super) fn all(&self) -> Result<Vec<AclCreation>, Failure> {
        if matches!(self.resources.resource_pattern_type, Pattern::Any | Pattern::Match) {
            return Err(Failure::usage("an ACL is for a literal name or for a prefix")
                .next("say --resource-pattern-type literal, or prefixed"));
        }
        let mut resources = self.resources.all();
        if self.idempotent && !resources.contains(&(ResourceType::Cluster, CLUSTER_NAME)) {
            resources.push((ResourceType::Cluster, CLUSTER_NAME));
        }
        if resources.is_empty() {
            return Err(Failure::usage("an ACL is about something")
                .next("name it with --topic, --group, --cluster, --transactional-id, --delegation-token or --user-principal"));
        }
        let mut all = Vec::new();
        for (kind, name) in resources {
            for operation in self.operations(kind) {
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
                            _ => self.resources.resource_pattern_type.code(),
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

    fn operations(&self, kind: ResourceType) -> Vec<Operation> {
        use Operation::*;
        if !self.producer && !self.consumer {
            return if self.operation.is_empty() { vec![All] } else { self.operation.clone() };
        }
        let of_producer: &[Operation] = match kind {
            ResourceType::Topic => &[Write, Describe, Create],
            ResourceType::TransactionalId => &[Write, Describe],
            ResourceType::Cluster if self.idempotent => &[IdempotentWrite],
            _ => &[],
        };
        let of_consumer: &[Operation] = match kind {
            ResourceType::Topic => &[Read, Describe],
            ResourceType::Group => &[Read],
            _ => &[],
        };
        let mut operations = if self.producer { of_producer.to_vec() } else { Vec::new() };
        let others = of_consumer.iter().filter(|it| self.consumer && !operations.contains(it));
        let others: Vec<_> = others.copied().collect();
        operations.extend(others);
        operations
    }
}
