//! The proxy grants what the ACLs grant, and an instance belongs to its creator.

use client::Client;
use client::admin::Target;
use client::settings::ClientSettings;
use protocol::error_code::ErrorCode;
use protocol::messages::{RestConsumerRequest, RestConsumerResponse};
use security::sasl::credentials::ClientCredentials;
use serde_json::{Value, json};
use test_broker::http::Http;
use test_broker::server::Server;

use super::reads::{Events, RECORDS};
use super::{Instance, SETTINGS, TIMEOUT, cluster_path, code, column, fill, path_of};
use crate::console::access::start_secured;

/// Returns the clients of `admin` and `bob`.
fn start(name: &str) -> (Server, [Http; 2]) {
    let (mut server, _) = start_secured(name, "SASL_PLAINTEXT", &SETTINGS);
    fill(&server);
    let http = Http::at(&mut server, "rest");
    (server, ["admin", "bob"].map(|user| http.as_user(user, "secret")))
}

fn bob_reads(resource_type: &str, name: &str) -> Value {
    json!({
        "resource_type": resource_type, "resource_name": name, "pattern_type": "LITERAL",
        "principal": "User:bob", "host": "*", "operation": "READ", "permission": "ALLOW",
    })
}

#[test]
fn acls_are_managed_and_apply_to_open_consumers_and_streams() {
    let (_server, [admin, bob]) = start("rest-acls");
    let (cluster, acls) = (cluster_path(&admin), cluster_path(&admin) + "/acls");
    assert_eq!(bob.get("/topics").json(), json!([]));
    let denied = [
        bob.get(RECORDS),
        bob.post("/consumers/g", &json!({})),
        bob.get(&acls),
        bob.post(&acls, &bob_reads("TOPIC", "t")),
    ];
    assert_eq!(denied.map(code), [40301; 4]);

    let created = admin.post(&acls, &bob_reads("TOPIC", "t"));
    let topic_acl = path_of(&json!(created.header("location")));
    let batch = |second| {
        code(admin.post(&format!("{acls}:batch"), &json!({"data": [bob_reads("GROUP", "g"), second]})))
    };
    assert_eq!(
        [code(created), batch(bob_reads("ANY", "x")), batch(bob_reads("GROUP", "h&i"))],
        [201, 400, 204]
    );
    let groups = admin.get(&format!("{acls}?resource_type=group")).json()["data"].take();
    assert_eq!(column(&groups, "resource_name"), json!(["g", "h&i"]));
    assert_eq!(admin.get(&path_of(&groups[1]["metadata"]["self"])).json()["data"], json!([groups[1]]));
    let topic = bob.get(&format!("{cluster}/topics/t?include_authorized_operations=true")).json();
    assert_eq!(topic["authorized_operations"], json!(["READ", "DESCRIBE"]));
    let denied =
        [bob.delete(&format!("{cluster}/topics/t")), bob.get(&format!("{cluster}/topics/t/configs"))];
    assert_eq!(denied.map(code), [40301; 2]);

    let (instance, mut events) = (Instance::subscribed(&bob, json!({})), Events::open(&bob, "offset=4"));
    assert_eq!((instance.poll("max_bytes=1"), &events.data()["value"]), (json!([0]), &json!(4)));
    assert_eq!([&acls, &topic_acl.replace("principal", "user")].map(|it| code(admin.delete(it))), [400; 2]);
    assert_eq!(code(admin.delete(&topic_acl.replace("resource_name=t", "resource_name="))), 400);
    assert_eq!(column(&admin.delete(&topic_acl).json()["data"], "resource_name"), json!(["t"]));
    assert_eq!(code(instance.get("/records")), 40301);
    assert_eq!(events.field("event").unwrap(), "error");
    assert_eq!((&events.data()["error_code"], events.field("id")), (&json!(40301), None));
}

#[test]
fn an_instance_exists_only_for_its_creator_also_when_forwarded() {
    let (server, [admin, bob]) = start("rest-owner");
    admin.post(&format!("{}/acls", cluster_path(&admin)), &bob_reads("GROUP", "g"));
    let instance = Instance::subscribed(&admin, json!({"name": "one"}));
    assert_eq!([code(instance.through(&bob).get("/records")), instance.through(&bob).delete()], [40403; 2]);
    let forward = |(user, mechanism): (&str, &str)| {
        let jaas = format!("ScramLoginModule required username=\"{user}\" password=\"secret\";");
        let settings = ClientSettings::default()
            .with_credentials(ClientCredentials::of(mechanism, Some(&jaas)).unwrap());
        let mut client = Client::connect(&[server.listening()[1].to_string()], TIMEOUT, settings).unwrap();
        let [group_id, instance_id, method, target] = ["g", "one", "GET", "/subscription"].map(str::to_owned);
        let request = RestConsumerRequest { group_id, instance_id, method, target, ..Default::default() };
        ErrorCode(client.request::<_, RestConsumerResponse>(Target::Any, &request, 0).unwrap().error_code)
    };
    let outcomes = [("admin", "SCRAM-SHA-512"), ("bob", "SCRAM-SHA-256")].map(forward);
    assert_eq!(outcomes, [ErrorCode::NONE, ErrorCode::RESOURCE_NOT_FOUND]);
    assert_eq!(Instance::create(&bob, json!({"name": "one"})).delete(), 204);
    assert_eq!(instance.poll(""), json!([0, 1, 2, 3, 4]));
}

#[test]
fn a_new_password_ends_streams_and_keeps_instances() {
    let (server, [admin, _]) = start("rest-password");
    let (instance, mut events) = (Instance::create(&admin, json!({})), Events::open(&admin, "offset=latest"));
    server.stdout_of(&["user", "add", "admin"], "changed");
    let renewed = instance.through(&admin.as_user("admin", "changed"));
    assert_eq!(renewed.post("/subscription", json!({"topics": ["t"]})), 204);
    assert_eq!(renewed.poll("max_bytes=1"), json!([0]));
    assert_eq!(events.data()["error_code"], 40101);
    assert_eq!(code(instance.get("/records")), 40101);
}
