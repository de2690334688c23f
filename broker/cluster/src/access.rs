//! Principals, principal mapping rules, ACLs and authorization.

mod acls;
mod authorizer;
mod certificate_names;
mod filter;
mod java_regex;
mod kerberos_names;
#[cfg(test)]
mod mapping_tests;
mod patterns;
mod principal;
mod rules;
mod types;

pub use acls::Acls;
pub use authorizer::{Authorizer, RequestIdentity, Rule};
pub use certificate_names::CertificateNames;
pub use filter::AclFilter;
pub use java_regex::{BacktrackLimitExceeded, JavaRegex};
pub use kerberos_names::KerberosNames;
pub use principal::Principal;
pub use rules::Network;
pub use types::{
    ANY, CLUSTER_NAME, MATCH, Operation, PatternType, PermissionType, Resource, ResourceType, WILDCARD,
};
