//! Each API requires the permissions that `docs/reference/permissions.md` lists, and each of them affects
//! the response.
//!
//! No client authenticates here. Callers are distinguished by their loopback source address, and each has its
//! own ACLs.

mod changing_metadata;
mod requests;
mod share_delivery;
mod share_groups;
mod share_state;
mod streams;
mod user_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use test_broker::server::Server;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

use self::requests::{GROUP, Probe, TOPIC, TRANSACTION};

const SETTINGS: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
'offsets.topic.num.partitions' = 1
'transaction.state.log.num.partitions' = 1
'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'
'allow.everyone.if.no.acl.found' = true
audit_log = 'all'
";
const TIERING: &str = "
'remote.log.storage.system.enable' = true
'rlmm.config.remote.log.metadata.topic.num.partitions' = 1
";

/// An operation and a resource type, by Kafka's names.
type Permission = (String, String);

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
fn permissions() -> BTreeMap<String, Vec<Permission>> {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/permissions.md"))
            .expect("the page of permissions is readable");
    let mut permissions: BTreeMap<String, Vec<Permission>> = BTreeMap::new();
    // The second table is covered by controller_listener.rs.
    let rows = page.lines().skip_while(|line| !line.starts_with("|--")).skip(1);
    for row in rows.take_while(|line| !line.is_empty()) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [api, operation, resource] = cells[..] else { panic!("{row}") };
        let of_api = permissions.entry(api.to_owned()).or_default();
        // Delegation tokens require authentication; authentication.rs covers them.
        if !operation.is_empty() && !api.ends_with("DelegationToken") {
            of_api.push((operation.to_owned(), resource.to_owned()));
        }
    }
    permissions
}

/// A source address and the permissions granted to it.
struct Caller {
    host: Ipv4Addr,
    permissions: BTreeSet<Permission>,
}

/// One caller for each subset of the permissions.
fn callers(probe: usize, permissions: &[Permission]) -> Vec<Caller> {
    let caller = |subset: u8| {
        let chosen = permissions.iter().enumerate().filter(|(at, _)| subset >> at & 1 == 1);
        let host = Ipv4Addr::new(127, 1 + probe as u8, 0, 1 + subset);
        Caller { host, permissions: chosen.map(|(_, permission)| permission.clone()).collect() }
    };
    (0..1 << permissions.len()).map(caller).collect()
}

#[test]
fn every_documented_permission_is_enforced() {
    let directory = TestDir::new("access");
    let broker = Server::with_config(&directory, &[SETTINGS, TIERING].concat());
    broker.stdout_of(&["topic", "create", "tiered", "--config", "remote.storage.enable=true"], "");
    let address = broker.address();
    let mut admin = Wire::connect(address);
    requests::prepare(&mut admin);
    streams::prepare(&mut admin);
    let (permissions, mut probes) = (permissions(), requests::all());
    probes.extend(share_state::probes());
    probes.extend(streams::probes());
    probes.extend(share_groups::probes(&mut admin));
    probes.extend(share_delivery::probes(&mut admin, address));
    let callers: Vec<Vec<Caller>> =
        probes.iter().enumerate().map(|(at, probe)| callers(at, &permissions[probe.api])).collect();
    let mut creations: Vec<AclCreation> =
        RESOURCES[2..].iter().map(|of| allow(Ipv4Addr::LOCALHOST, ("ALL", of))).collect();
    for caller in callers.iter().flatten() {
        creations
            .extend(caller.permissions.iter().map(|(operation, on)| allow(caller.host, (operation, on))));
    }
    let created: CreateAclsResponse = admin.call(3, &CreateAclsRequest { creations });
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
    let mut without_effect: BTreeSet<(&str, Permission)> = BTreeSet::new();
    for (api, permissions) in &permissions {
        without_effect.extend(permissions.iter().map(|permission| (api.as_str(), permission.clone())));
    }
    // It only reveals the text of errors, which console/tiering.rs checks.
    without_effect.remove(&("DescribeTiering", ("DESCRIBE_CONFIGS".to_owned(), "CLUSTER".to_owned())));
    // It only reveals the names of topics, which activity.rs checks.
    without_effect.remove(&("DescribeSlowRequests", ("DESCRIBE".to_owned(), "TOPIC".to_owned())));
    let probed: BTreeSet<&str> = probes.iter().map(|probe| probe.api).collect();
    for (probe, callers) in probes.iter().zip(&callers) {
        let responses: Vec<String> =
            callers.iter().map(|caller| summarize_response(address, probe, caller)).collect();
        let response_of = |permissions: &BTreeSet<Permission>| {
            responses[callers
                .iter()
                .position(|caller| caller.permissions == *permissions)
                .expect("a caller with these permissions")]
            .as_str()
        };
        for (caller, response) in callers.iter().zip(&responses) {
            for permission in &caller.permissions {
                let mut others = caller.permissions.clone();
                others.remove(permission);
                if response_of(&others) != response {
                    without_effect.remove(&(probe.api, permission.clone()));
                }
            }
        }
    }
    assert!(without_effect.is_empty(), "{without_effect:#?}");
    assert!(
        permissions.iter().all(|(api, permissions)| permissions.is_empty() || probed.contains(api.as_str()))
    );
    check_audit(&broker);
}

fn summarize_response(address: std::net::SocketAddr, probe: &Probe, caller: &Caller) -> String {
    let response = (probe.send)(&mut Wire::connect_from(caller.host, address), caller.host.octets()[3]);
    // Compare only error codes, statuses, names, cores and authorized operations.
    let kept = |part: &&str| {
        [
            "error_code: ",
            "operations: ",
            "group_id: ",
            "name: ",
            "transactional_id: ",
            "topic: ",
            "core: ",
            "status: ",
        ]
        .iter()
        .any(|it| part.contains(it))
    };
    response.split(", ").filter(kept).collect::<Vec<_>>().join(", ")
}

/// Checks the audit log, which has Kafka's format.
fn check_audit(broker: &Server) {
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
