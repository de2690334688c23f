//! The console grants what the listener and the ACLs grant, and nothing more.

use std::fs;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_broker::commands::{fails, run};
use test_broker::http::Http;
use test_broker::ports::free_address;
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;

use super::{TIMEOUT, WRITES, start};
use crate::tls::{key, session};

pub(super) const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Commands use a plaintext listener as a super user, and the console one with `protocol`. The password of
/// `admin`, a super user, and of `bob` is `secret`.
pub(crate) fn start_secured(name: &str, protocol: &str, more: &[&str]) -> (Server, Http) {
    let listeners = format!("listeners=PLAINTEXT://{},{protocol}://127.0.0.1:0", free_address());
    let mechanisms = "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512";
    let settings = [&listeners, mechanisms, AUTHORIZER, "super.users=User:ANONYMOUS;User:admin", WRITES];
    let settings = settings.iter().chain(more).map(|it| it.split_once('=').unwrap());
    let file: String = settings.map(|(name, value)| format!("'{name}' = '{value}'\n")).collect();
    let mut server =
        Server::with_config(&TestDir::new(name), &(file + "cores = 2\nhttp_listen = '127.0.0.1:0'"));
    if !more.iter().any(|it| it.contains("OAUTHBEARER")) {
        server.stdout_of(&["user", "add", "admin"], "secret");
        server.stdout_of(&["user", "add", "bob", "--mechanism", "SCRAM-SHA-256"], "secret");
    }
    let http = Http::of(&mut server);
    (server, http)
}

fn sign_in(http: &Http, credentials: &Value) -> Http {
    let response = http.post("/v1/session", credentials);
    assert_eq!(response.json()["needs_sign_in"], false);
    let (cookie, attributes) = response.header("set-cookie").unwrap().split_once("; ").unwrap();
    assert_eq!(attributes, "HttpOnly; SameSite=Strict");
    http.with("Cookie", &format!("other=1; {cookie}"))
}

fn password_of(user: &str) -> Value {
    json!({"user": user, "password": "secret"})
}

/// The method, a concrete path and the description of every operation in the OpenAPI document.
fn operations(http: &Http) -> Vec<(String, String, Value)> {
    let (document, mut all) = (http.get("/v1/openapi.json").json(), Vec::new());
    for (path, methods) in document["paths"].as_object().unwrap() {
        let segments: Vec<_> = path.split('/').map(|it| if it.starts_with('{') { "1" } else { it }).collect();
        let signs_in = ["/v1/session", "/v1/single-sign-on"].contains(&path.as_str());
        let methods = methods.as_object().unwrap().iter().filter(|_| !signs_in);
        all.extend(methods.map(|(method, it)| (method.to_uppercase(), segments.join("/"), it.clone())));
    }
    assert!(all.len() >= 18, "{all:?}");
    all
}

#[test]
fn every_write_is_refused_without_the_setting() {
    let (_server, http) = start("console-read-only", &["console_writes=false"]);
    for (method, path, operation) in operations(&http) {
        assert_eq!(operation["x-write"] == true, method != "GET", "{method} {path}");
        if method != "GET" {
            assert_eq!(http.send(&method, &path, &json!({})).error(), "403 read_only", "{method} {path}");
        }
    }
}

#[test]
fn every_route_needs_a_user() {
    let (server, http) = start_secured("console-anonymous", "SASL_PLAINTEXT", &[]);
    for (method, path, _) in operations(&http) {
        assert_eq!(http.send(&method, &path, &Value::Null).error(), "401 unauthenticated", "{method} {path}");
    }
    let session = http.get("/v1/session").json();
    assert_eq!(
        (&session["needs_sign_in"], &session["sign_in_methods"]),
        (&json!(true), &json!(["password"]))
    );
    for (user, password) in [("admin", "wrong"), ("nobody", "secret"), ("ANONYMOUS", "")] {
        let refused = http.post("/v1/session", &json!({"user": user, "password": password}));
        assert_eq!((&*refused.error(), refused.header("set-cookie")), ("401 invalid_credentials", None));
        assert_eq!(http.as_user(user, password).get("/v1/cluster").error(), "401 invalid_credentials");
    }
    for line in ["authentication failed (login refused)", "HTTP authentication failed"] {
        wait_until(TIMEOUT, line, || server.log().contains(line));
    }
    assert_eq!(http.with("Authorization", "Bearer a.b.c").get("/v1/cluster").error(), "401 unauthenticated");
}

#[test]
fn acls_apply_and_denials_are_audited_under_the_name_of_the_user() {
    let (server, http) = start_secured("console-acls", "SASL_PLAINTEXT", &[]);
    server.stdout_of(&["topic", "create", "own", "--partitions", "2"], "");
    server.stdout_of(&["topic", "create", "other", "--partitions", "3"], "");
    server.stdout_of(
        &["acl", "add", "--allow-principal", "User:bob", "--operation", "describe", "--topic", "own"],
        "",
    );
    let (admin, bob) = (http.as_user("admin", "secret"), sign_in(&http, &password_of("bob")));
    for (user, partitions, is_complete) in [(&admin, 5, true), (&bob, 2, false)] {
        let cluster = user.get("/v1/cluster").json();
        assert_eq!(cluster["counts"]["partitions"], partitions);
        assert_eq!(
            (&cluster["is_complete"], cluster["quorum"].is_object()),
            (&json!(is_complete), is_complete)
        );
    }
    (0..3).for_each(|_| drop(bob.get("/v1/cluster").json()));
    for path in [
        "/v1/acls",
        "/v1/users",
        "/v1/quotas",
        "/v1/activity",
        "/v1/history",
        "/v1/memory",
        "/v1/slow-requests",
        "/v1/core-events",
    ] {
        admin.get(path).json();
        assert_eq!(bob.get(path).error(), "403 cluster_authorization_failed", "{path}");
    }
    assert_eq!(admin.get("/v1/transactions/hanging").json()["skipped_partitions"], 0);
    assert_eq!(bob.get("/v1/transactions/hanging").json()["skipped_partitions"], 2);
    let takeover = json!({"name": "admin", "password": "mine"});
    assert_eq!(bob.post("/v1/users", &takeover).error(), "403 cluster_authorization_failed");
    let is_denial =
        |line: &str| line.contains("User:bob is Denied") && line.contains("AlterUserScramCredentials");
    wait_until(TIMEOUT, "the denial is logged", || server.log().lines().any(is_denial));
    assert_eq!(server.log().matches("request = DescribeQuorum").count(), 1, "polling repeats no denial");
}

#[test]
#[ignore = "slow"]
fn a_session_ends_with_signing_out_a_new_password_or_the_user() {
    let (server, http) = start_secured("console-sessions", "SASL_PLAINTEXT", &[]);
    let [leaving, writing] = [(); 2].map(|()| sign_in(&http, &password_of("admin")));
    let [reading, idle] = [(); 2].map(|()| sign_in(&http, &password_of("bob")));
    assert_eq!(leaving.get("/v1/session").json()["user"], "admin");
    assert!(leaving.delete("/v1/session").header("set-cookie").unwrap().ends_with("Max-Age=0"));
    assert_eq!(leaving.get("/v1/cluster").error(), "401 unauthenticated");
    writing.get("/v1/cluster").json();

    server.stdout_of(&["user", "add", "admin"], "changed");
    assert_eq!(writing.delete("/v1/users?name=bob").error(), "401 unauthenticated");
    assert_eq!(writing.get("/v1/session").json()["needs_sign_in"], true);

    reading.get("/v1/cluster").json();
    http.as_user("admin", "changed").delete("/v1/users?name=bob").json();
    wait_until(TIMEOUT, "the deleted user is signed out", || reading.get("/v1/transactions").status == 401);
    wait_until(TIMEOUT, "every session has ended", || idle.get("/v1/session").json()["user"].is_null());
}

#[test]
fn the_credentials_of_a_reverse_proxy_do_not_prevent_signing_in() {
    let (server, http) = start_secured("console-proxy", "SASL_PLAINTEXT", &[]);
    let proxied = http.as_user("visitor", "for the proxy");
    assert_eq!(proxied.get("/v1/session").json()["needs_sign_in"], true);
    wait_until(TIMEOUT, "the failure is logged", || server.log().contains("HTTP authentication failed"));
    let metrics = http.get("/metrics").text();
    let is_failure = |line: &&str| line.contains("error=\"SASL_AUTHENTICATION_FAILED\"");
    let count = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    assert_eq!(metrics.lines().filter(is_failure).map(count).sum::<u64>(), 2, "one for each mechanism");
    assert_eq!(sign_in(&proxied, &password_of("bob")).get("/v1/session").json()["user"], "bob");
}

#[test]
fn a_user_whose_acls_name_a_host_is_kept_out() {
    let (server, http) = start_secured("console-hosts", "SASL_PLAINTEXT", &[]);
    server.stdout_of(&["user", "add", "carol"], "secret");
    for user in ["User:bob", "User:admin"] {
        server.stdout_of(
            &["acl", "add", "--allow-principal", user, "--allow-host", "127.0.0.1", "--cluster"],
            "",
        );
    }
    assert_eq!(http.as_user("bob", "secret").get("/v1/acls").error(), "403 not_admitted");
    assert_eq!(http.as_user("bob", "wrong").get("/v1/acls").error(), "401 invalid_credentials");
    http.as_user("admin", "secret").get("/v1/acls").json();
    http.as_user("carol", "secret").get("/v1/cluster").json();
}

/// Returns a broker with OAUTHBEARER, a token of `alice`, and the directory of the keys.
pub(crate) fn start_with_token(name: &str, more: &[&str]) -> (Server, String, TestDir) {
    let (pair, directory) = (Ed25519KeyPair::generate().unwrap(), TestDir::new(&format!("{name}-jwks")));
    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(pair.public_key())});
    fs::write(directory.join("jwks.json"), json!({"keys": [key]}).to_string()).unwrap();
    let settings = [
        "listener.name.sasl_plaintext.sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", directory.join("jwks.json").display()),
        "sasl.oauthbearer.expected.issuer=issuer",
        "sasl.oauthbearer.expected.audience=kafka",
    ];
    let (server, _) = start_secured(name, "SASL_PLAINTEXT", &[&settings, more].concat());
    let claims = json!({"iss": "issuer", "aud": "kafka", "sub": "alice", "iat": 1, "exp": 1_u64 << 33});
    let signed = [json!({"alg": "EdDSA"}), claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
    let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(pair.sign(signed.as_bytes())));
    (server, token, directory)
}

#[test]
fn a_bearer_token_is_verified_by_the_listener() {
    let (mut server, token, _keys) = start_with_token("console-bearer", &[]);
    let http = Http::of(&mut server);
    let bearer = |token: &str| http.with("Authorization", &format!("Bearer {token}")).get("/v1/session");
    assert_eq!(bearer(&token).json()["user"], "alice");
    assert_eq!(bearer(&token[..token.len() - 4]).json()["needs_sign_in"], true);
    sign_in(&http, &json!({"token": token})).get("/v1/cluster").json();
    assert_eq!(http.post("/v1/single-sign-on", &json!({})).error(), "409 conflict");
}

#[test]
fn https_in_front_of_a_tls_listener_sets_a_secure_cookie() {
    let (own, trusted) = (key("server.pem"), key("ca.pem"));
    let stores = [format!("ssl.keystore.location={own}"), format!("ssl.truststore.location={trusted}")];
    let (server, http) =
        start_secured("console-https", "SASL_SSL", &["http_tls=true", &stores[0], &stores[1]]);
    assert!(server.banner().contains("  console   https://"));
    let tls = || session::Stream::new(session::new_connection(&session::client(None)), http.connect());
    let response = http.send_on(tls(), "POST", "/v1/session", &password_of("admin"));
    let cookie = response.header("set-cookie").unwrap();
    assert!(cookie.ends_with("; Secure"), "{cookie}");
    let admin = http.with("Cookie", cookie.split(';').next().unwrap());
    assert_eq!(admin.send_on(tls(), "GET", "/v1/users", &Value::Null).json()["total"], 2);
}

#[test]
fn the_key_of_the_broker_is_not_used_where_certificates_are_optional() {
    let (own, trusted) = (key("server.pem"), key("ca.pem"));
    let stores = [format!("ssl.keystore.location={own}"), format!("ssl.truststore.location={trusted}")];
    let settings =
        ["console_listener=SSL", "ssl.client.auth=requested", "audit_log=all", &stores[0], &stores[1]];
    let (server, http) = start_secured("console-certificate", "SSL", &settings);
    http.get("/v1/acls").json();
    let is_anonymous =
        |line: &str| line.contains("User:ANONYMOUS is Allowed") && line.contains("DescribeAcls");
    wait_until(TIMEOUT, "the request is audited", || server.log().lines().any(is_anonymous));
}

#[test]
fn config_check_refuses_a_public_console_without_authentication() {
    let directory = TestDir::new("console-check");
    let data = format!("log.dirs={}", directory.data().display());
    let settings = [&data, "console=true", "http_listen=0.0.0.0:0"].into_iter().flat_map(|it| ["--set", it]);
    let outcome = run(&["config", "check"].into_iter().chain(settings).collect::<Vec<_>>(), b"");
    fails(&outcome, 1, "listener PLAINTEXT has no authentication");
}
