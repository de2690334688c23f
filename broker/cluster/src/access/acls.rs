//! The set of ACLs, indexed so that the cost of an authorization check does not depend on their number.

use core::net::IpAddr;
use std::collections::{BTreeMap, HashMap};
use std::fmt;

use protocol::ids::Uuid;
use protocol::messages::AccessControlEntryRecord;

use super::Principal;
use super::patterns::{Content, Pattern, Patterns};
use super::rules::{Host, Rule, Rules};
use super::words::{Operation, PatternType, PermissionType, Resource, ResourceType};

#[derive(Clone, Default)]
pub struct Acls {
    by_id: BTreeMap<Uuid, AccessControlEntryRecord>,
    by_principal: HashMap<Principal, Patterns<Rules>>,
    /// ACLs for the wildcard principal `User:*`.
    of_all: Patterns<Rules>,
    /// Number of ACLs on each resource pattern, over all principals.
    on: Patterns<Count>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count(usize);

/// The ACLs that match one authorization check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Said {
    pub(super) denied_by: Option<Uuid>,
    pub(super) allowed_by: Option<Uuid>,
    /// This principal or `User:*` has an ACL on the resource, for any operation. Other principals' ACLs are
    /// not considered.
    pub(super) is_known: bool,
}

/// A parsed ACL record.
struct Entry<'a> {
    principal: Principal,
    pattern: Pattern<'a>,
    host: Option<Host>,
    rule: Rule,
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
    pub fn says(&self, record: &AccessControlEntryRecord) -> bool {
        let Some(Entry { principal, pattern, host: Some(host), rule }) = Entry::of(record) else {
            // ACLs that can never match are rare and not indexed, so scan for them.
            return self.iter().any(|it| AccessControlEntryRecord { id: record.id, ..it.clone() } == *record);
        };
        let rules = self.of(&principal).and_then(|patterns| patterns.get(pattern));
        let same = |it: &Rule| (it.operation, it.permission) == (rule.operation, rule.permission);
        // An address can be written in several ways.
        let is_same = |it: &Rule| same(it) && self.get(it.id).is_some_and(|it| it.host == record.host);
        rules.is_some_and(|rules| rules.at(host).iter().any(is_same))
    }

    pub(crate) fn insert(&mut self, record: AccessControlEntryRecord) {
        self.remove(record.id);
        if let Some(Entry { principal, pattern, host, rule }) = Entry::of(&record) {
            self.on.change(pattern, |count| count.0 += 1);
            if let Some(host) = host {
                let patterns = match principal.is_everybody() {
                    true => &mut self.of_all,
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
        let Some(Entry { principal, pattern, host, .. }) = Entry::of(&record) else { return true };
        self.on.change(pattern, |count| count.0 -= 1);
        let Some(host) = host else { return true };
        if principal.is_everybody() {
            self.of_all.change(pattern, |rules| rules.remove(host, id));
        } else if let Some(patterns) = self.by_principal.get_mut(&principal) {
            patterns.change(pattern, |rules| rules.remove(host, id));
            if patterns.is_empty() {
                self.by_principal.remove(&principal);
            }
        }
        true
    }

    fn of(&self, principal: &Principal) -> Option<&Patterns<Rules>> {
        if principal.is_everybody() { Some(&self.of_all) } else { self.by_principal.get(principal) }
    }

    /// The ACLs that apply to a principal: its own and those of `User:*`.
    fn patterns_of(&self, principal: &Principal) -> impl Iterator<Item = &Patterns<Rules>> {
        self.by_principal.get(principal).into_iter().chain([&self.of_all])
    }

    /// Finds the ACLs that allow or deny an operation on a resource for a principal at an address.
    pub(super) fn ask(&self, who: &Principal, from: IpAddr, wants: Operation, with: Resource<'_>) -> Said {
        let mut said = Said::default();
        for patterns in self.patterns_of(who) {
            patterns.visit(with.kind, (with.name.as_bytes(), PatternType::Literal), |rules| {
                said.is_known |= !rules.is_empty();
                rules.visit(from, |rule| match rule.permission {
                    PermissionType::Deny if rule.is_for(wants) => said.denied_by = Some(rule.id),
                    PermissionType::Allow if rule.operation.implies(wants) => said.allowed_by = Some(rule.id),
                    _ => {}
                });
            });
        }
        said
    }

    /// Whether any principal has an ACL that matches the resource.
    pub(super) fn know(&self, resource: Resource<'_>) -> bool {
        let mut count = 0;
        self.on
            .visit(resource.kind, (resource.name.as_bytes(), PatternType::Literal), |some| count += some.0);
        count > 0
    }

    /// Whether the principal may perform the operation on at least one possible resource of this type. Kafka:
    /// implied operations do not count here.
    pub(super) fn allow_any(
        &self,
        who: &Principal,
        from: IpAddr,
        wants: Operation,
        kind: ResourceType,
    ) -> bool {
        let have = |rules: &Rules, permission| {
            let mut found = false;
            rules.visit(from, |rule| found |= rule.permission == permission && rule.is_for(wants));
            found
        };
        let is_denied = |pattern: (&[u8], PatternType)| {
            let mut denied = false;
            for patterns in self.patterns_of(who) {
                patterns.visit(kind, pattern, |rules| denied |= have(rules, PermissionType::Deny));
            }
            denied
        };
        self.patterns_of(who).any(|patterns| {
            patterns.any(kind, |pattern, rules| have(rules, PermissionType::Allow) && !is_denied(pattern))
        })
    }
}

impl<'a> Entry<'a> {
    /// Returns `None` if the record has a code that this version does not know.
    fn of(record: &'a AccessControlEntryRecord) -> Option<Self> {
        let pattern = Pattern {
            resource_type: ResourceType::from_code(record.resource_type)?,
            pattern_type: PatternType::from_code(record.pattern_type)?,
            name: &record.resource_name,
        };
        let rule = Rule {
            id: record.id,
            operation: Operation::from_code(record.operation)?,
            permission: PermissionType::from_code(record.permission_type)?,
        };
        let (kind, name) = record.principal.split_once(':').unwrap_or(("", &record.principal));
        let principal = Principal { kind: kind.into(), name: name.into() };
        Some(Self { principal, pattern, host: Host::parse(&record.host), rule })
    }
}

impl Rule {
    /// Ignores implied operations. Kafka: denying one operation denies no other.
    fn is_for(&self, wants: Operation) -> bool {
        self.operation == wants || self.operation == Operation::All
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
