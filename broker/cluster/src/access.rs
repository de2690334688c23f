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
mod words;

pub use acls::Acls;
pub use authorizer::{Asker, Authorizer, Rule};
pub use certificate_names::CertificateNames;
pub use filter::AclFilter;
pub use java_regex::{BacktrackLimitExceeded, JavaRegex};
pub use kerberos_names::KerberosNames;
pub use principal::Principal;
pub use rules::Network;
pub use words::{
    ANY, CLUSTER_NAME, MATCH, Operation, PatternType, PermissionType, Resource, ResourceType, WILDCARD,
};
