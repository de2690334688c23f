//! The gateways grant what the listener and the ACLs grant, and nothing more.

use test_support::polling::wait_until;

use super::streams::Stream;
use super::*;
use crate::console::access::{start_secured, start_with_token};
use crate::tls::{key, session};

/// Its REST client is `bob`, who may write to the topic `t`.
fn start(name: &str) -> Gateways {
    let mut it = Gateways::of(start_secured(name, "SASL_PLAINTEXT", &PORTS).0);
    it.run("acl add --allow-principal User:bob --producer --topic t");
    it.rest = it.rest.as_user("bob", "secret");
    it
}

#[test]
fn both_ports_need_credentials_and_records_need_acls() {
    let it = start("gateways-acls");
    for http in [&it.registry, &it.rest.with("Authorization", "")] {
        for refused in [http.get("/"), http.get("/unknown"), http.as_user("bob", "wrong").get("/")] {
            assert!(refused.header("www-authenticate").unwrap().starts_with("Basic realm="));
            assert_eq!((refused.status, code(refused)), (401, 40101));
        }
    }
    wait_until(TIMEOUT, "the failure is logged", || it.server.log().contains("HTTP authentication failed"));
    assert_eq!(it.rest.with("Host", "balancer.example").get("/").status, 200);
    let records = json!({"records": [{"value": 1}]});
    assert_eq!(it.v2("json", "t", &records).json()["offsets"][0]["offset"], 0);
    it.run("topic create other");
    assert_eq!(code(it.v2("json", "other", &records)), 40301);
    it.run("acl add --deny-principal User:bob --operation write --topic t");
    assert_eq!(it.v2("json", "t", &records).status, 403);
    assert_eq!(it.v3("t", &json!({}))["error_code"], 40301);

    it.server.stdout_of(&["user", "add", "carol"], "secret");
    it.run("acl add --allow-principal User:carol --allow-host 127.0.0.1 --topic t");
    assert!(it.rest.as_user("carol", "secret").get("/").text().contains("names a host"));
}

#[test]
fn schemas_need_acls_on_their_subject() {
    let it = start("gateways-subjects");
    let register = |user| {
        code(
            it.registry
                .as_user(user, "secret")
                .post("/subjects/t-value/versions", &json!({"schema": "\"int\""})),
        )
    };
    assert_eq!(["bob", "admin"].map(register), [40301, 200]);
    let record = json!({"value": {"data": 1}});
    assert_eq!(it.v3("t", &record)["error_code"], 40301);
    it.run("acl add --allow-principal User:bob --operation read --topic _schemas/t-value");
    assert_eq!(it.v3("t", &record)["value"]["schema_id"], 1);
}

#[test]
fn a_removed_user_loses_its_session_and_its_open_stream() {
    let it = start("gateways-revoked");
    let mut stream = Stream::open(&it.rest, &records_path(&it.server, "t"));
    assert_eq!(stream.exchange("{}")["offset"], 0);
    it.run("user remove bob");
    wait_until(TIMEOUT, "the session ends", || it.rest.get("/unknown").status == 401);
    assert_eq!(stream.exchange("{}")["error_code"], 40101);
    assert_eq!(stream.report(), None);
}

#[test]
fn a_bearer_token_is_verified_by_the_listener() {
    let (mut server, token, _keys) = start_with_token("gateways-bearer", &PORTS);
    let rest = Http::at(&mut server, "rest");
    let get = |token: &str| rest.with("Authorization", &format!("Bearer {token}")).get("/");
    assert_eq!(get(&token).status, 200);
    assert_eq!(
        get(&token[..token.len() - 4]).header("www-authenticate"),
        Some("Bearer realm=\"millstream\"")
    );
}

#[test]
fn https_reaches_a_tls_listener() {
    let (own, trusted) = (key("server.pem"), key("ca.pem"));
    let stores = [format!("ssl.keystore.location={own}"), format!("ssl.truststore.location={trusted}")];
    let settings = ["http_tls=true", &stores[0], &stores[1], PORTS[0], PORTS[1]];
    let it = Gateways::of(start_secured("gateways-https", "SASL_SSL", &settings).0);
    let post = |http: &Http| {
        let tls = session::Stream::new(session::new_connection(&session::client(None)), http.connect());
        http.send_on(tls, "POST", &records_path(&it.server, "t"), &json!({}))
    };
    assert_eq!(post(&it.rest.as_user("admin", "secret")).json()["offset"], 0);
    assert_eq!(post(&it.registry).status, 401);
}

#[test]
fn other_sites_are_refused_and_service_names_are_not() {
    let local = Gateways::start("gateways-local", &["gateway_hosts=known.example"]);
    for (name, value, status) in [
        ("Host", "known.example:80", 200),
        ("Host", "host.docker.internal", 200),
        ("Host", "other.example", 403),
        ("Origin", "http://other.example", 403),
        ("Sec-Fetch-Site", "cross-site", 403),
    ] {
        assert_eq!(local.rest.with(name, value).get("/").status, status, "{name}: {value}");
    }
    assert_eq!(local.registry.with("Host", "other.example").get("/").status, 403);

    let (mut public, _) =
        console::start("gateways-public", &["rest_listen=0.0.0.0:0", "gateway_allow_anonymous=true"]);
    let named = Http::at(&mut public, "rest").with("Host", "rest.example");
    assert_eq!(named.get("/").status, 200);
    assert_eq!(named.with("Origin", "http://rest.example").get("/").status, 403);
    assert_eq!(named.with("User-Agent", "Mozilla/5.0").with("Accept-Language", "en").get("/").status, 403);
}
