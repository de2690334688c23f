//! Each API requires the permissions that `docs/rights.md` lists, and each of them affects the response.
//!
//! No client authenticates here. Callers are distinguished by their loopback source address, and each has its
//! own ACLs.
#![allow(clippy::disallowed_methods, reason = "a test of processes needs processes, files and ports")]

#[path = "access/changing_metadata.rs"]
mod changing_metadata;
#[path = "access/requests.rs"]
mod requests;
#[path = "start/started.rs"]
mod started;
#[path = "server/wire.rs"]
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use requests::{GROUP, Question, TOPIC, TRANSACTION};
use started::{Folder, Started};
use wire::Wire;

const SETTINGS: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
'offsets.topic.num.partitions' = 1
'transaction.state.log.num.partitions' = 1
'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
'allow.everyone.if.no.acl.found' = true
audit_log = 'all'
";

/// An operation and a resource type, by Kafka's names.
type Right = (String, String);

const OPERATIONS: [&str; 13] = [
    "",
    "",
    "ALL",
    "READ",
    "WRITE",
    "CREATE",
    "DELETE",
    "ALTER",
    "DESCRIBE",
    "CLUSTER_ACTION",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "IDEMPOTENT_WRITE",
];
const RESOURCES: [&str; 6] = ["", "", "TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID"];

fn code(words: &[&str], word: &str) -> i8 {
    words.iter().position(|it| *it == word).unwrap_or_else(|| panic!("{word}")) as i8
}

fn allow(host: Ipv4Addr, (operation, resource): (&str, &str)) -> AclCreation {
    AclCreation {
        resource_type: code(&RESOURCES, resource),
        resource_name: if resource == "CLUSTER" { "kafka-cluster" } else { "*" }.to_owned(),
        principal: "User:*".to_owned(),
        host: host.to_string(),
        operation: code(&OPERATIONS, operation),
        permission_type: 3,
        ..AclCreation::default()
    }
}

/// The documented permissions, by API.
fn rights() -> BTreeMap<String, Vec<Right>> {
    let manual = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/rights.md"))
        .expect("the page of permissions is readable");
    let mut rights: BTreeMap<String, Vec<Right>> = BTreeMap::new();
    for row in manual.lines().skip_while(|line| !line.starts_with("|--")).skip(1) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [api, operation, resource] = cells[..] else { panic!("{row}") };
        let of_api = rights.entry(api.to_owned()).or_default();
        // Delegation tokens require authentication; tests/logins.rs covers them.
        if !operation.is_empty() && !api.ends_with("DelegationToken") {
            of_api.push((operation.to_owned(), resource.to_owned()));
        }
    }
    rights
}

/// A source address and the permissions granted to it.
struct Caller {
    host: Ipv4Addr,
    rights: BTreeSet<Right>,
}

/// One caller for each subset of the permissions.
fn callers(question: usize, rights: &[Right]) -> Vec<Caller> {
    let caller = |part: u8| {
        let chosen = rights.iter().enumerate().filter(|(at, _)| part >> at & 1 == 1);
        let host = Ipv4Addr::new(127, 1 + question as u8, 0, 1 + part);
        Caller { host, rights: chosen.map(|(_, right)| right.clone()).collect() }
    };
    (0..1 << rights.len()).map(caller).collect()
}

#[test]
fn every_right_of_every_api_makes_a_difference() {
    let folder = Folder::new("access");
    let broker = Started::on(&folder, SETTINGS);
    let address = broker.listening()[0];
    let mut home = Wire::connect(address);
    requests::prepare(&mut home);
    let (rights, questions) = (rights(), requests::all());
    let callers: Vec<Vec<Caller>> =
        questions.iter().enumerate().map(|(at, question)| callers(at, &rights[question.api])).collect();
    let mut creations: Vec<AclCreation> =
        RESOURCES[2..].iter().map(|of| allow(Ipv4Addr::LOCALHOST, ("ALL", of))).collect();
    for caller in callers.iter().flatten() {
        creations.extend(caller.rights.iter().map(|(operation, on)| allow(caller.host, (operation, on))));
    }
    let made: CreateAclsResponse = home.ask(3, &CreateAclsRequest { creations });
    assert!(made.results.iter().all(|result| result.error_code == 0), "{made:?}");
    let mut without_effect: BTreeSet<(&str, Right)> = BTreeSet::new();
    for (api, rights) in &rights {
        without_effect.extend(rights.iter().map(|right| (api.as_str(), right.clone())));
    }
    let asked: BTreeSet<&str> = questions.iter().map(|question| question.api).collect();
    for (question, callers) in questions.iter().zip(&callers) {
        let answers: Vec<String> = callers.iter().map(|caller| answered(address, question, caller)).collect();
        let answer_of = |rights: &BTreeSet<Right>| {
            answers[callers.iter().position(|caller| caller.rights == *rights).expect("a caller with these permissions")]
                .as_str()
        };
        for (caller, answer) in callers.iter().zip(&answers) {
            for right in &caller.rights {
                let mut others = caller.rights.clone();
                others.remove(right);
                if answer_of(&others) != answer {
                    without_effect.remove(&(question.api, right.clone()));
                }
            }
        }
    }
    assert!(without_effect.is_empty(), "{without_effect:#?}");
    assert!(rights.iter().all(|(api, rights)| rights.is_empty() || asked.contains(api.as_str())));
    check_audit(&broker);
}

fn answered(address: std::net::SocketAddr, question: &Question, caller: &Caller) -> String {
    let said = (question.ask)(&mut Wire::connect_from(caller.host, address), caller.host.octets()[3]);
    // Compare only error codes, names and authorized operations.
    let kept = |part: &&str| {
        ["error_code: ", "operations: ", "group_id: ", "name: ", "transactional_id: ", "topic: "]
            .iter()
            .any(|it| part.contains(it))
    };
    said.split(", ").filter(kept).collect::<Vec<_>>().join(", ")
}

/// Checks the audit log, which has Kafka's format.
fn check_audit(broker: &Started) {
    let line = |verdict: &str, operation: &str, resource: &str, rule: &str| {
        let (log, start) = (
            broker.log(),
            format!("Principal = User:ANONYMOUS is {verdict} operation = {operation} from host = 127."),
        );
        let found = log.lines().any(|line| {
            line.contains(&start)
                && line.contains(&format!(" on resource = {resource} for request = "))
                && line.contains(&format!(" based on rule {rule}"))
        });
        assert!(found, "{verdict} {operation} {resource} {rule}");
    };
    line("Denied", "READ", &format!("Topic:LITERAL:{TOPIC}"), "DefaultDeny");
    line("Denied", "WRITE", &format!("TransactionalId:LITERAL:{TRANSACTION}"), "DefaultDeny");
    line(
        "Allowed",
        "READ",
        &format!("Group:LITERAL:{GROUP}"),
        "MatchingAcl(acl=StandardAcl(resourceType=GROUP, resourceName=*, ",
    );
}
