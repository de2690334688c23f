//! `cargo bench -p cluster --bench access`: measures the time of one authorization check among 100,000 ACLs.
#![allow(clippy::disallowed_methods, reason = "a measurement takes time")]

use core::net::IpAddr;
use std::time::Instant;

use cluster::access::{Acls, Authorizer, ClientIdentity, Operation, Principal, Resource, UserGroups};
use protocol::ids::Uuid;
use protocol::messages::AccessControlEntryRecord;

const COUNT: usize = 100_000;
/// Number of distinct checks. Clients request the same resources repeatedly.
const QUERIES: usize = 1000;
const ROUNDS: usize = 200;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const READ: i8 = 3;
const ALLOW: i8 = 3;

/// A distribution of ACLs: maps an ACL's index to its user, topic, pattern type and host.
type Distribution = fn(usize) -> (String, String, i8, String);

fn name(at: usize) -> String {
    format!("team-{}.orders-{at}", at % 97)
}

fn host(at: usize) -> String {
    format!("10.{}.{}.{}", at >> 16, at >> 8 & 255, at & 255)
}

const DISTRIBUTIONS: [(&str, Distribution); 5] = [
    ("each on a topic of its own", |at| (format!("u{}", at % 1000), name(at), LITERAL, "*".to_owned())),
    ("all on one topic", |at| (format!("u{at}"), "orders".to_owned(), LITERAL, "*".to_owned())),
    ("all of one user", |at| ("u".to_owned(), name(at), LITERAL, "*".to_owned())),
    ("all of one user, on prefixes", |at| ("u".to_owned(), name(at), PREFIXED, "*".to_owned())),
    ("all of one user on one topic", |at| ("u".to_owned(), "orders".to_owned(), LITERAL, host(at))),
];

fn main() {
    for (kind, distribution) in DISTRIBUTIONS {
        let acl = |at| {
            let (user, resource_name, pattern_type, host) = distribution(at);
            AccessControlEntryRecord {
                id: Uuid::from_u64_pair(0, at as u64),
                resource_type: TOPIC,
                resource_name,
                pattern_type,
                principal: format!("User:{user}"),
                host,
                operation: READ,
                permission_type: ALLOW,
            }
        };
        let acls: Acls = (0..COUNT).map(acl).collect();
        // Query in a different order than the ACLs were inserted.
        let queries: Vec<(Principal, String, IpAddr)> = (0..QUERIES)
            .map(|at| {
                let at = at * 7919 % COUNT;
                let (user, topic, ..) = distribution(at);
                (
                    Principal::user(user),
                    topic,
                    host(at).parse().expect("the generated host is a valid address"),
                )
            })
            .collect();
        for allow_everyone_if_no_acl_found in [false, true] {
            let authorizer = Authorizer { allow_everyone_if_no_acl_found, ..Authorizer::default() };
            for (wanted_operation, allowed) in [(Operation::Read, QUERIES), (Operation::Write, 0)] {
                let is_allowed = |(principal, topic, address): &&(Principal, String, IpAddr)| {
                    let caller = ClientIdentity { principal, groups: &UserGroups::None, address: *address };
                    authorizer.authorize(&acls, caller, wanted_operation, Resource::topic(topic)).allows()
                };
                let round = |_| {
                    let started = Instant::now();
                    assert_eq!(queries.iter().filter(is_allowed).count(), allowed);
                    started.elapsed().as_nanos() as usize / QUERIES
                };
                let mut each_ns: Vec<usize> = (0..ROUNDS).map(round).collect();
                let first = each_ns[0];
                each_ns.sort_unstable();
                let verdict = if allowed > 0 { "allowed" } else { "denied" };
                let median = each_ns[ROUNDS / 2];
                println!(
                    "{kind}: {verdict} in {median} ns, {first} ns at first (allow everyone else: {allow_everyone_if_no_acl_found})"
                );
            }
        }
    }
}
