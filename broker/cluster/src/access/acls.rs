//! The set of ACLs, indexed so that the cost of an authorization check does not depend on their number.

use core::net::IpAddr;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use protocol::ids::Uuid;
use protocol::messages::AccessControlEntryRecord;

use super::codes::{Operation, PatternType, PermissionType, Resource, ResourceType};
use super::patterns::{Content, Pattern, Patterns};
use super::rules::{AclEntry, Host, HostEntries};
use super::{Principal, UserGroups};

#[derive(Clone, Default)]
pub struct Acls {
    by_id: BTreeMap<Uuid, AccessControlEntryRecord>,
    by_principal: HashMap<Principal, Patterns<HostEntries>>,
    /// ACLs for the wildcard principal `User:*`.
    for_wildcard_principal: Patterns<HostEntries>,
    /// A copy of the DENY ACLs of all groups, for [`UserGroups::Unknown`].
    group_denials: Patterns<HostEntries>,
    /// Number of ACLs on each resource pattern, over all principals.
    counts: Patterns<Count>,
}

/// Everything about a client that an ACL can name.
#[derive(Clone, Copy, Debug)]
pub struct ClientIdentity<'a> {
    pub principal: &'a Principal,
    pub groups: &'a UserGroups,
    pub address: IpAddr,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count(usize);

/// The ACLs that match one authorization check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Matches {
    pub(super) denied_by: Option<Uuid>,
    pub(super) allowed_by: Option<Uuid>,
    /// This principal, one of its groups or `User:*` has an ACL on the resource, for any operation. Other
    /// principals' ACLs are not considered.
    pub(super) has_acl: bool,
}

/// A parsed ACL record.
struct ParsedAcl<'a> {
    principal: Principal,
    pattern: Pattern<'a>,
    host: Option<Host>,
    rule: AclEntry,
}

impl Acls {
    pub fn get(&self, id: Uuid) -> Option<&AccessControlEntryRecord> {
        self.by_id.get(&id)
    }

    /// Iterates in order of ACL id.
    pub fn iter(&self) -> impl Iterator<Item = &AccessControlEntryRecord> {
        self.by_id.values()
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Whether an ACL with the same content exists, under any id.
    pub(crate) fn contains_equivalent(&self, record: &AccessControlEntryRecord) -> bool {
        let Some(ParsedAcl { principal, pattern, host: Some(host), rule }) = ParsedAcl::of(record) else {
            // ACLs that can never match are rare and not indexed, so scan for them.
            return self.iter().any(|it| AccessControlEntryRecord { id: record.id, ..it.clone() } == *record);
        };
        let rules = self.of(&principal).and_then(|patterns| patterns.get(pattern));
        let same = |it: &AclEntry| (it.operation, it.permission) == (rule.operation, rule.permission);
        // An address can be written in several ways.
        let is_same = |it: &AclEntry| same(it) && self.get(it.id).is_some_and(|it| it.host == record.host);
        rules.is_some_and(|rules| rules.at(host).iter().any(is_same))
    }

    pub(crate) fn insert(&mut self, record: AccessControlEntryRecord) {
        self.remove(record.id);
        if let Some(ParsedAcl { principal, pattern, host, rule }) = ParsedAcl::of(&record) {
            self.counts.change(pattern, |count| count.0 += 1);
            if let Some(host) = host {
                if principal.is_group() && rule.permission == PermissionType::Deny {
                    self.group_denials.change(pattern, |rules| rules.add(host, rule));
                }
                let patterns = match principal.is_wildcard() {
                    true => &mut self.for_wildcard_principal,
                    false => self.by_principal.entry(principal).or_default(),
                };
                patterns.change(pattern, |rules| rules.add(host, rule));
            }
        }
        self.by_id.insert(record.id, record);
    }

    /// Returns false if there is no such ACL.
    pub(crate) fn remove(&mut self, id: Uuid) -> bool {
        let Some(record) = self.by_id.remove(&id) else { return false };
        let Some(ParsedAcl { principal, pattern, host, rule }) = ParsedAcl::of(&record) else { return true };
        self.counts.change(pattern, |count| count.0 -= 1);
        let Some(host) = host else { return true };
        if principal.is_group() && rule.permission == PermissionType::Deny {
            self.group_denials.change(pattern, |rules| rules.remove(host, id));
        }
        if principal.is_wildcard() {
            self.for_wildcard_principal.change(pattern, |rules| rules.remove(host, id));
        } else if let Some(patterns) = self.by_principal.get_mut(&principal) {
            patterns.change(pattern, |rules| rules.remove(host, id));
            if patterns.is_empty() {
                self.by_principal.remove(&principal);
            }
        }
        true
    }

    fn of(&self, principal: &Principal) -> Option<&Patterns<HostEntries>> {
        if principal.is_wildcard() {
            Some(&self.for_wildcard_principal)
        } else {
            self.by_principal.get(principal)
        }
    }

    /// Visits the ACLs that apply to a client: those of its principal, of `User:*` and of its groups.
    fn visit_patterns(&self, client: ClientIdentity<'_>, mut visit: impl FnMut(&Patterns<HostEntries>)) {
        if let Some(own) = self.by_principal.get(client.principal) {
            visit(own);
        }
        visit(&self.for_wildcard_principal);
        client.groups.listed().filter_map(|it| self.by_principal.get(it)).for_each(visit);
    }

    /// Visits the ACLs of the groups that a client may or may not be in. They only deny.
    fn visit_uncertain_patterns(&self, groups: &UserGroups, mut visit: impl FnMut(&Patterns<HostEntries>)) {
        match groups {
            UserGroups::None => {}
            UserGroups::Listed(_) => {
                groups.parts().filter_map(|it| self.by_principal.get(it)).for_each(visit)
            }
            UserGroups::Unknown => visit(&self.group_denials),
        }
    }

    /// Finds the ACLs that allow or deny an operation on a resource for a client.
    pub(super) fn find_matches(
        &self,
        client: ClientIdentity<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Matches {
        let mut matches = Matches::default();
        let mut search = |patterns: &Patterns<HostEntries>, may_allow: bool| {
            patterns.visit(resource.kind, (resource.name.as_bytes(), PatternType::Literal), |rules| {
                matches.has_acl |= !rules.is_empty();
                rules.visit(client.address, |rule| match rule.permission {
                    PermissionType::Deny if rule.covers(operation) => matches.denied_by = Some(rule.id),
                    PermissionType::Allow if may_allow && rule.operation.implies(operation) => {
                        matches.allowed_by = Some(rule.id)
                    }
                    _ => {}
                });
            });
        };
        self.visit_patterns(client, |patterns| search(patterns, true));
        self.visit_uncertain_patterns(client.groups, |patterns| search(patterns, false));
        matches
    }

    /// Whether any principal has an ACL that matches the resource.
    pub(super) fn has_acl_for(&self, resource: Resource<'_>) -> bool {
        let mut count = 0;
        self.counts
            .visit(resource.kind, (resource.name.as_bytes(), PatternType::Literal), |some| count += some.0);
        count > 0
    }

    /// Whether the client may perform the operation on at least one possible resource of this type. Kafka:
    /// implied operations do not count here.
    pub(super) fn allow_any(
        &self,
        client: ClientIdentity<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let have = |rules: &HostEntries, permission| {
            let mut found = false;
            rules.visit(client.address, |rule| {
                found |= rule.permission == permission && rule.covers(operation)
            });
            found
        };
        let is_denied = |pattern: (&[u8], PatternType)| {
            let mut denied = false;
            let mut search = |patterns: &Patterns<HostEntries>| {
                patterns.visit(kind, pattern, |rules| denied |= have(rules, PermissionType::Deny));
            };
            self.visit_patterns(client, &mut search);
            self.visit_uncertain_patterns(client.groups, search);
            denied
        };
        let mut is_allowed = false;
        self.visit_patterns(client, |patterns| {
            is_allowed = is_allowed
                || patterns
                    .any(kind, |pattern, rules| have(rules, PermissionType::Allow) && !is_denied(pattern));
        });
        is_allowed
    }
}

impl<'a> ParsedAcl<'a> {
    /// Returns `None` if the record has a code that this version does not know.
    fn of(record: &'a AccessControlEntryRecord) -> Option<Self> {
        let pattern = Pattern {
            resource_type: ResourceType::from_code(record.resource_type)?,
            pattern_type: PatternType::from_code(record.pattern_type)?,
            name: &record.resource_name,
        };
        let rule = AclEntry {
            id: record.id,
            operation: Operation::from_code(record.operation)?,
            permission: PermissionType::from_code(record.permission_type)?,
        };
        let (kind, name) = record.principal.split_once(':').unwrap_or(("", &record.principal));
        let principal = Principal { kind: kind.into(), name: name.into() };
        Some(Self { principal, pattern, host: Host::parse(&record.host), rule })
    }
}

impl AclEntry {
    /// Ignores implied operations. Kafka: denying one operation denies no other.
    fn covers(&self, operation: Operation) -> bool {
        self.operation == operation || self.operation == Operation::All
    }
}

impl Content for Count {
    fn is_empty(&self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<AccessControlEntryRecord> for Acls {
    fn from_iter<All: IntoIterator<Item = AccessControlEntryRecord>>(all: All) -> Self {
        let mut acls = Self::default();
        all.into_iter().for_each(|acl| acls.insert(acl));
        acls
    }
}

/// Compares only the records, because the indexes are derived from them.
impl PartialEq for Acls {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl fmt::Debug for Acls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_id.fmt(f)
    }
}
