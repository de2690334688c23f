//! Principals, principal mapping rules, ACLs and authorization.

mod acls;
mod authorizer;
mod certificate_names;
mod codes;
mod filter;
mod java_regex;
mod kerberos_names;
#[cfg(test)]
mod mapping_tests;
mod patterns;
mod principal;
mod rules;
mod user_groups;

pub use acls::{Acls, ClientIdentity};
pub use authorizer::{Authorizer, Rule};
pub use certificate_names::CertificateNames;
pub use codes::{
    ANY, CLUSTER_NAME, MATCH, Operation, PatternType, PermissionType, Resource, ResourceType, WILDCARD,
};
pub use filter::AclFilter;
pub use java_regex::{BacktrackLimitExceeded, JavaRegex};
pub use kerberos_names::KerberosNames;
pub use principal::Principal;
pub use rules::Network;
pub use user_groups::{ListedGroups, UserGroups, UserGroupsError};
