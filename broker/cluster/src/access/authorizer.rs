//! Kafka's StandardAuthorizer: who may do what, by the ACLs that there are.

use core::net::IpAddr;
use std::collections::HashSet;
use std::fmt;

use protocol::ids::Uuid;

use super::Principal;
use super::acls::Acls;
use super::words::{Operation, PatternType, PermissionType, Resource, ResourceType};

/// What a broker was started with.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Authorizer {
    /// super.users
    pub super_users: HashSet<Principal>,
    /// allow.everyone.if.no.acl.found
    pub allow_everyone_if_no_acl_found: bool,
}

/// Who asks, and from where.
#[derive(Clone, Copy, Debug)]
pub struct Asker<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
}

/// What a decision is due to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    SuperUser,
    Allowed {
        by: Uuid,
    },
    Denied {
        by: Uuid,
    },
    /// No ACL is about the resource.
    DefaultAllow,
    DefaultDeny,
}

impl Authorizer {
    /// `super.users`: `User:alice;User:bob`.
    ///
    /// # Errors
    /// Names what is no principal.
    pub fn super_users(text: &str) -> Result<HashSet<Principal>, String> {
        text.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::parse).collect()
    }

    /// Whether somebody may do something with a resource, and why. Kafka: one ACL that denies it counts more than all that allow it.
    pub fn decide(&self, acls: &Acls, asker: Asker<'_>, wants: Operation, with: Resource<'_>) -> Rule {
        if self.super_users.contains(asker.principal) {
            return Rule::SuperUser;
        }
        let said = acls.ask(asker.principal, asker.address, wants, with);
        match (said.denied_by, said.allowed_by) {
            (Some(by), _) => Rule::Denied { by },
            (None, Some(by)) => Rule::Allowed { by },
            // Kafka: an ACL on the resource for anybody shuts all others out.
            (None, None) if self.allow_everyone_if_no_acl_found && !said.is_known && !acls.know(with) => {
                Rule::DefaultAllow
            }
            (None, None) => Rule::DefaultDeny,
        }
    }

    /// Whether somebody may do something with any resource of a kind, if only one that does not exist yet.
    pub fn allows_any(&self, acls: &Acls, asker: Asker<'_>, wants: Operation, kind: ResourceType) -> bool {
        // Kafka: asks for a name like any other, which finds super users, and those who may because there is no ACL.
        let any = Resource { kind, name: "hardcode" };
        self.decide(acls, asker, wants, any).allows()
            || acls.allow_any(asker.principal, asker.address, wants, kind)
    }
}

impl Rule {
    pub fn allows(self) -> bool {
        matches!(self, Self::SuperUser | Self::Allowed { .. } | Self::DefaultAllow)
    }

    /// As Kafka's audit log has it.
    pub fn describe(self, acls: &Acls) -> impl fmt::Display {
        Described { rule: self, acls }
    }
}

struct Described<'a> {
    rule: Rule,
    acls: &'a Acls,
}

impl fmt::Display for Described<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = match self.rule {
            Rule::SuperUser => return f.write_str("SuperUser"),
            Rule::DefaultAllow => return f.write_str("DefaultAllow"),
            Rule::DefaultDeny => return f.write_str("DefaultDeny"),
            Rule::Allowed { by } | Rule::Denied { by } => by,
        };
        let Some(acl) = self.acls.get(by) else { return f.write_str("MatchingAcl") };
        let name = |name: Option<&'static str>| name.unwrap_or("UNKNOWN");
        write!(
            f,
            "MatchingAcl(acl=StandardAcl(resourceType={}, resourceName={}, patternType={}, principal={}, host={}, \
             operation={}, permissionType={}))",
            name(ResourceType::from_code(acl.resource_type).map(ResourceType::name)),
            acl.resource_name,
            name(PatternType::from_code(acl.pattern_type).map(PatternType::name)),
            acl.principal,
            acl.host,
            name(Operation::from_code(acl.operation).map(Operation::name)),
            name(PermissionType::from_code(acl.permission_type).map(PermissionType::name)),
        )
    }
}

#[cfg(test)]
mod tests;
