//! Subjects, versions, references, modes and contexts.

use registry::{BODY_BYTES_MAX, Counts, Request};
use schema::framing::SchemaId;
use schema::limits::{REFERENCE_DEPTH_MAX, SCHEMA_BYTES_MAX};
use serde_json::json;

use crate::node::Node;

#[test]
fn requests_are_read_leniently() {
    Node::after(
        r#"
        POST /subjects/a%2Fb+c/versions/?x=1 {<int>,"new":[1],"references":null,"schemaType":null,"id":-1}
        GET /subjects?subjectPrefix=a%2Fb%2B => ["a/b+c"]
        GET /subjects/a%2Fb+c/versions/-1 => {"version":1}
        DELETE /subjects/a%2Fb+c
        GET /subjects?deleted=False => []
        GET /subjects?deleted=True => ["a/b+c"]
        PUT /config {"compatibility":"full","alias":null}
        GET /config/ => {"compatibilityLevel":"FULL"}
        GET /v1/metadata/id => {"scope":{"clusters":{"kafka-cluster":"cluster"}}}
        GET /v1/metadata/version => {"version":"8.3.1"}
        "#,
    );
}

#[test]
fn invalid_requests_have_their_error_codes() {
    Node::after(
        r#"
        GET /nothing => 404
        PUT /subjects => 405
        GET /subjects/%ff/versions => 400
        GET /subjects?limit=x => 400
        POST /subjects/a/versions { => 400
        POST /subjects/a/versions {} => 42201
        POST /subjects/a/versions {<int>,"schemaType":"XML"} => 42201
        POST /subjects/a/versions {<A a:int="x">} => 42201
        POST /subjects/a/versions {<int>,"schemaTagsToAdd":[{}]} => 42201
        POST /subjects/a%0A/versions {<int>} => 42208
        POST /subjects/:.team:/versions {<int>} => 42208
        POST /subjects/:.__GLOBAL:a/versions {<int>} => 42208
        POST /subjects/a {<int>} => 40401
        GET /subjects/a/versions/2147483648 => 42202
        PUT /config {"compatibility":"SOME"} => 42203
        PUT /config {"compatibilityPolicy":"SOME"} => 42203
        PUT /mode {"mode":"SOME"} => 42204
        GET /mode/a => 40409
        DELETE /config/a => 40401
        "#,
    );
}

#[test]
fn lists_are_sorted_filtered_and_paged() {
    Node::after(
        r#"
        POST /subjects/b/versions {<int>}
        POST /subjects/b/versions {<long>}
        POST /subjects/a/versions {<int>}
        POST /subjects/:.x:b/versions {<int>}
        GET /subjects => [":.x:b","a","b"]
        GET /subjects?offset=1&limit=1 => ["a"]
        GET /subjects?subjectPrefix=:.:&limit=-1 => ["a","b"]
        GET /subjects?subjectPrefix=:*:b => [":.x:b","b"]
        GET /schemas?subjectPrefix=b&offset=1 => [{"version":2}]
        DELETE /subjects/b/versions/latest => 2
        DELETE /subjects/a
        GET /subjects?deletedOnly=true => ["a"]
        GET /subjects/b/versions?deletedOnly=true => [2]
        GET /subjects/b/versions?deletedAsNegative=true => [1,-2]
        GET /schemas/ids/1/subjects => ["b"]
        GET /schemas/ids/1/subjects?deleted=true => ["a","b"]
        "#,
    );
}

#[test]
fn versions_continue_after_soft_deletion_and_restart_after_hard_deletion() {
    Node::after(
        r#"
        POST /subjects/a/versions {<int>}
        PUT /config/a {"compatibility":"FULL"}
        DELETE /subjects/a?permanent=true => 40405
        DELETE /subjects/a/versions/1
        DELETE /subjects/a/versions/1 => 40406
        "#,
    )
    .compact()
    .run(
        r#"
        GET /schemas/ids/1 => {<int>,"deleted":true}
        POST /subjects/a/versions {<string>} => {"id":2,"version":2}
        POST /subjects/a {<int>} => 40403
        POST /subjects/a?deleted=true {<int>} => {"version":1}
        DELETE /subjects/a => [2]
        DELETE /subjects/a?permanent=true => [1,2]
        "#,
    )
    .compact()
    .run(
        r#"
        GET /schemas/ids/2 => 40403
        GET /config/a => 40408
        POST /subjects/a/versions {<bytes>} => {"id":3,"version":1}
        "#,
    );
}

#[test]
fn a_deleted_context_keeps_its_ids_used() {
    Node::after(
        r#"
        POST /contexts/.x/subjects/a/versions {<int>} => {"id":1}
        DELETE /subjects/:.x:a
        DELETE /contexts/.x => 42211
        DELETE /subjects/:.x:a?permanent=true
        DELETE /contexts/.x
        "#,
    )
    .compact()
    .run(
        r#"
        GET /contexts => ["."]
        POST /subjects/:.x:a/versions {<long>} => {"id":2}
        POST /subjects/a/versions {<long>} => {"id":1}
        "#,
    );
}

#[test]
fn references_are_pinned_resolved_and_protected() {
    Node::after(r#"
        POST /subjects/b/versions {<B a:A>,"references":[{"name":"A","subject":"a","version":1}]} => 42201
        POST /subjects/a/versions {<A>}
        POST /subjects/b/versions {<B a:A>,"references":[{"name":"A","subject":"a","version":-1}]}
        GET /schemas/ids/2 => {"references":[{"name":"A","subject":"a","version":1}]}
        GET /schemas/ids/2/schema?format=resolved => {"fields":[{"type":{"name":"A"}}]}
        POST /subjects/b {<{"type":"record","name":"B","fields":[{"name":"a","type":{"type":"record","name":"A","fields":[]}}]}>} => {"id":2}
        DELETE /subjects/a/versions/1 => 42206
        DELETE /subjects/b
        GET /subjects/a/versions/1/referencedby => []
        DELETE /subjects/a/versions/1
        DELETE /subjects/a?permanent=true => 42206
        POST /subjects/c/versions {<B a:A>,"references":[{"name":"A","subject":"a","version":1}]} => 42201
        POST /subjects/a/versions {<A>} => {"id":1,"version":2}
        "#).compact().run(r#"
        GET /schemas/ids/2/schema?format=resolved => {"fields":[{"type":{"name":"A"}}]}
        "#);
}

#[test]
fn contexts_have_their_own_ids_references_and_settings() {
    Node::after(
        r#"
        POST /subjects/other/versions {<int>}
        POST /subjects/:.x:a/versions {<A>}
        POST /subjects/:.x:b/versions {<B a:A>,"references":[{"name":"A","subject":"a","version":1}]}
        GET /subjects/:.x:b/versions/1?referenceFormat=qualified => {"references":[{"subject":":.x:a"}]}
        GET /schemas/ids/2 => 40403
        GET /schemas/ids/1?subject=a => {<A>}
        GET /schemas/ids/1?subject=unknown => {<int>}
        GET /contexts/.x/schemas/ids/1?subject=unknown => {<A>}
        PUT /config {"compatibility":"NONE"}
        GET /config/:.x:a?defaultToGlobal=true => {"compatibilityLevel":"BACKWARD"}
        PUT /config/:.__GLOBAL: {"compatibility":"FULL"}
        PUT /contexts/.x/config {"normalize":true}
        GET /config/:.x:a?defaultToGlobal=true => {"compatibilityLevel":"FULL","normalize":true}
        GET /config/a?defaultToGlobal=true => {"compatibilityLevel":"NONE","normalize":null}
        "#,
    );
}

#[test]
fn an_alias_is_followed_once_until_it_is_cleared() {
    Node::after(
        r#"
        PUT /config/old {"alias":"new"}
        POST /subjects/old/versions {<int>}
        GET /schemas?aliases=true => [{"subject":"new","aliases":["old"]}]
        PUT /config/new {"alias":"old"}
        GET /subjects/old/versions/1 => {"subject":"new"}
        PUT /config/old {"alias":""}
        GET /subjects/old/versions => 40401
        "#,
    );
}

#[test]
fn read_only_modes_allow_only_what_exists() {
    Node::after(
        r#"
        POST /subjects/a/versions {<int>}
        PUT /mode {"mode":"READONLY"}
        POST /subjects/a/versions {<int>} => {"id":1}
        POST /subjects/a/versions {<long>} => 42205
        PUT /config/a {"compatibility":"NONE"} => 42205
        PUT /mode/a {"mode":"READWRITE"}
        POST /subjects/a/versions {<long>}
        PUT /mode {"mode":"READONLY_OVERRIDE"}
        DELETE /subjects/a/versions/1 => 42205
        DELETE /mode?recursive=true
        GET /mode/a => 40409
        "#,
    );
}

#[test]
fn an_import_keeps_ids_and_never_changes_their_meaning() {
    Node::after(
        r#"
        POST /subjects/a/versions {<int>,"id":7} => 42205
        POST /subjects/a/versions {<int>}
        PUT /mode {"mode":"IMPORT"} => 42205
        DELETE /subjects/a
        PUT /mode {"mode":"IMPORT"}
        GET /subjects?deleted=true => []
        POST /subjects/a/versions {<int>} => 42205
        POST /subjects/a/versions {<int>,"id":7,"version":5}
        POST /subjects/a/versions {<A a:int="x">,"id":6,"version":2}
        POST /subjects/b/versions {<long>,"id":7} => 42205
        POST /subjects/a/versions {<long>,"id":8,"version":5} => 42205
        GET /subjects/a/versions => [2,5]
        POST /subjects/c/versions {<{"type": "int"}>,"id":9,"guid":"2a09f513-6709-71c9-f439-b4179dd21393"} => {<{"type": "int"}>}
        POST /subjects/b/versions {<int>,"id":2147483647,"version":2147483647}
        PUT /mode {"mode":"READWRITE"}
        POST /subjects/a/versions {<long>} => 42205
        POST /subjects/b/versions {<long>} => 42205
        "#,
    );
}

#[test]
fn spellings_of_an_avro_schema_are_one_version() {
    Node::after(
        r#"
        POST /subjects/a/versions {<{"type": "string"}>} => {<string>}
        POST /subjects/b/versions?normalize=true {<{"type":"int","b":1,"a":2}>} => {<{"type":"int","a":2,"b":1}>}
        POST /subjects/b {<{"type":"int","b":1,"a":2}>} => 40403
        PUT /config/b {"normalize":true}
        POST /subjects/b {<{"type":"int","b":1,"a":2}>} => {"id":2}
        POST /subjects/c/versions {<{"type":"record","name":"n.A","fields":[{"name":"f","type":{"type":"fixed","name":"F","namespace":"n","size":1}}]}>}
        GET /schemas/ids/3/schema => {"namespace":"n","fields":[{"type":{"name":"F","namespace":null}}]}
        "#,
    );
}

#[test]
fn compatibility_tests_report_messages_on_request() {
    Node::after(
        r#"
        POST /compatibility/subjects/a/versions/latest?verbose=true {<int>} => {"is_compatible":true,"messages":[]}
        POST /subjects/a/versions {<A>}
        POST /subjects/a/versions {<{"type":"record","name":"A","fields":[{"name":"a","type":["null","int"],"default":null}]}>}
        POST /compatibility/subjects/a/versions/1 {<A a:int=0>} => {"is_compatible":true}
        POST /compatibility/subjects/a/versions/2 {<A a:int=0>} => {"is_compatible":false,"messages":null}
        POST /compatibility/subjects/a/versions/3 {<A>} => 40402
        "#,
    );
}

#[test]
fn json_schemas_follow_the_policy_and_share_no_id_with_avro() {
    Node::after(
        r#"
        POST /subjects/a/versions {<{"type":"string","a":1}>} => {"id":1}
        POST /subjects/a/versions {<{"type":"string","a":1}>,"schemaType":"JSON"} => 40901
        POST /subjects/b/versions {<{"type":"string","a":1}>,"schemaType":"JSON"} => {"id":2}
        POST /subjects/c/versions {<{"type":"object"}>,"schemaType":"JSON"}
        POST /subjects/c/versions {<{"type":"object","properties":{"a":{"type":"string"}}}>,"schemaType":"JSON"} => 40901
        PUT /config/c {"compatibilityPolicy":"LENIENT"}
        POST /subjects/c/versions {<{"type":"object","properties":{"a":{"type":"string"}}}>,"schemaType":"JSON"}
        "#,
    );
}

#[test]
fn protobuf_takes_descriptors_and_built_in_imports_and_may_lose_a_map() {
    let mut node = Node::default();
    let mut post = |target, text: &str| {
        let body = json!({"schemaType": "PROTOBUF", "schema": text}).to_string();
        serde_json::from_str::<serde_json::Value>(&node.send("POST", target, body.as_bytes()).body).unwrap()
    };
    let start = r#"syntax = "proto3"; import "google/type/date.proto"; message M { google.type.Date d = 1;"#;
    assert_eq!(post("/subjects/a/versions", &format!("{start} map<string, int32> m = 2; }}"))["id"], 1);
    let second = post("/subjects/a/versions?normalize=true&format=serialized", &format!("{start} }}"));
    let descriptor = second["schema"].as_str().unwrap();
    assert!(!descriptor.contains(' '));
    assert_eq!(post("/subjects/a?normalize=true", descriptor)["version"], 2);
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    for (level, history, compatible) in [
        ("NONE", ["long", "long"], "int long double"),
        ("BACKWARD", ["double", "long"], "long double"),
        ("BACKWARD_TRANSITIVE", ["double", "long"], "double"),
        ("FORWARD", ["int", "long"], "int long"),
        ("FORWARD_TRANSITIVE", ["int", "long"], "int"),
        ("FULL", ["int", "long"], "long"),
        ("FULL_TRANSITIVE", ["int", "long"], ""),
    ] {
        let mut node = Node::after(r#"PUT /config {"compatibility":"NONE"}"#);
        node.run(&history.map(|it| format!("POST /subjects/a/versions {{<A a:{it}>}}")).join("\n"));
        node.run(&format!(r#"PUT /config/a {{"compatibility":"{level}"}}"#));
        for kind in ["int", "long", "double"] {
            let expected = if compatible.contains(kind) { "{}" } else { "40901" };
            node.clone().run(&format!("POST /subjects/a/versions {{<A a:{kind} b:int=0>}} => {expected}"));
        }
    }
}

#[test]
fn sizes_and_depths_have_limits() {
    let mut node = Node::after("POST /subjects/s0/versions \u{feff}{<int>}");
    for (body, code) in [
        (json!({"schema": "x".repeat(SCHEMA_BYTES_MAX + 1)}).to_string(), "42209"),
        (" ".repeat(BODY_BYTES_MAX + 1), "42209"),
        (json!({"schema": "[".repeat(100_000)}).to_string(), "42201"),
        (format!(r#"{{"metadata":{{"properties":{{"a":{}"#, "[".repeat(100_000)), "400"),
    ] {
        assert!(node.send("POST", "/subjects/a/versions", body.as_bytes()).body.contains(code));
    }
    // Two references on each level make exponentially many paths.
    for depth in 0..=REFERENCE_DEPTH_MAX {
        let reference =
            |name| json!({"name": format!("{name}{depth}"), "subject": format!("s{depth}"), "version": 1});
        let body = json!({"schema": "\"int\"", "references": [reference("a"), reference("b")]});
        let expected = if depth < REFERENCE_DEPTH_MAX { "{}" } else { "42201" };
        node.run(&format!("POST /subjects/s{}/versions {body} => {expected}", depth + 1));
    }
}

#[test]
fn validation_finds_ids_and_guids_under_their_subjects() {
    let script = "POST /subjects/a/versions {<A>}\n POST /subjects/b/versions {<A>}\n DELETE /subjects/a";
    let registry = Node::after(script).registry;
    let found = registry.find_id(SchemaId::Number(1)).unwrap();
    assert_eq!(
        registry.parse(&found, &schema::Cancellation::never()).unwrap().record_name(&[]).unwrap(),
        "A"
    );
    for id in [SchemaId::Number(1), SchemaId::Guid(found.guid())] {
        assert_eq!(["a", "b", "c", ""].map(|it| registry.find(it, id).is_some()), [true, true, false, false]);
    }
    assert_eq!(registry.counts(), Counts { subjects: 2, versions: 2, schemas: 1 });
}

#[test]
fn an_outdated_snapshot_does_not_guess_the_context_of_an_id() {
    // The next record can create a second context, in which `b` has the id 1.
    let node = Node::after("POST /subjects/a/versions {<A>}");
    for (query, expected) in
        [("", true), ("subject=a", true), ("subject=b", false), ("fetchMaxId=true", false)]
    {
        let request = Request::parse("GET", &format!("/schemas/ids/1?{query}")).unwrap();
        assert_eq!(node.registry.can_serve_stale(&request), expected, "{query}");
    }
}
