//! Kafka's StandardAuthorizer: decides from the ACLs whether a principal may perform an operation.

use std::collections::HashSet;
use std::fmt;

use protocol::ids::Uuid;

use super::Principal;
use super::acls::{Acls, ClientIdentity};
use super::codes::{Operation, PatternType, PermissionType, Resource, ResourceType};

/// The authorizer's static configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Authorizer {
    /// super.users
    pub super_users: HashSet<Principal>,
    /// allow.everyone.if.no.acl.found
    pub allow_everyone_if_no_acl_found: bool,
}

/// The result of an authorization check, and its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    SuperUser,
    Allowed {
        by: Uuid,
    },
    Denied {
        by: Uuid,
    },
    /// No ACL matches the resource.
    DefaultAllow,
    DefaultDeny,
}

impl Authorizer {
    /// Parses `super.users`, such as `User:alice;User:bob`.
    ///
    /// # Errors
    /// Names the entry that is not a valid principal.
    pub fn super_users(text: &str) -> Result<HashSet<Principal>, String> {
        text.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::parse).collect()
    }

    /// Decides whether the caller may perform an operation on a resource. Kafka: one DENY overrides every
    /// ALLOW.
    pub fn authorize(
        &self,
        acls: &Acls,
        caller: ClientIdentity<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Rule {
        if self.super_users.contains(caller.principal) {
            return Rule::SuperUser;
        }
        let matches = acls.find_matches(caller, operation, resource);
        match (matches.denied_by, matches.allowed_by) {
            (Some(by), _) => Rule::Denied { by },
            (None, Some(by)) => Rule::Allowed { by },
            // Kafka: an ACL on the resource for any principal disables the default allow for all others.
            (None, None)
                if self.allow_everyone_if_no_acl_found && !matches.has_acl && !acls.has_acl_for(resource) =>
            {
                Rule::DefaultAllow
            }
            (None, None) => Rule::DefaultDeny,
        }
    }

    /// Whether the caller may perform an operation on any resource of a type, even one that does not exist
    /// yet.
    pub fn authorize_any(
        &self,
        acls: &Acls,
        caller: ClientIdentity<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        // Kafka: first checks an arbitrary name, which covers super users and
        // `allow.everyone.if.no.acl.found`.
        let any = Resource { kind, name: "hardcode" };
        self.authorize(acls, caller, operation, any).allows() || acls.allow_any(caller, operation, kind)
    }
}

impl Rule {
    pub fn allows(self) -> bool {
        matches!(self, Self::SuperUser | Self::Allowed { .. } | Self::DefaultAllow)
    }

    /// Formats the reason as Kafka's audit log does.
    pub fn describe(self, acls: &Acls) -> impl fmt::Display {
        RuleDisplay { rule: self, acls }
    }
}

struct RuleDisplay<'a> {
    rule: Rule,
    acls: &'a Acls,
}

impl fmt::Display for RuleDisplay<'_> {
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
