//! What makes two schemas the same.

use schema::framing::SchemaId;

use crate::node::Node;

#[test]
fn the_same_text_and_id_in_two_contexts_have_different_references() {
    let script = r#"POST /subjects/:.test:a/versions {<A v:int>}
        POST /subjects/:.live:a/versions {<A v:string>}
        POST /subjects/:.test:b/versions {<B a:A>,"references":[{"name":"A","subject":"a","version":1}]}
        POST /subjects/:.live:b/versions {<B a:A>,"references":[{"name":"A","subject":"a","version":1}]}"#;
    let registry = Node::after(script).registry;
    let [test, live] = [":.test:b", ":.live:b"].map(|it| registry.find(it, SchemaId::Number(2)).unwrap());
    assert_eq!(test.guid(), live.guid());
    assert_ne!(registry.identity(&test), registry.identity(&live));
    assert_eq!(registry.identity(&test), registry.clone().identity(&test));
    assert!(registry.is_same_schema(&test, &test) && !registry.is_same_schema(&test, &live));
}

#[test]
fn a_reference_is_not_replaced_by_another_version() {
    let references = |version| {
        format!(
            r#""references":[{{"name":"B","subject":"b","version":1}},{{"name":"A","subject":"a","version":{version}}}]"#
        )
    };
    Node::after(&format!(
        r#"POST /subjects/a/versions {{<A v:int>}}
        POST /subjects/a/versions {{<A v:int>,"metadata":{{"properties":{{"owner":"sales"}}}}}}
        POST /subjects/a/versions {{<A v:long>}}
        POST /subjects/b/versions {{<B a:A>,"references":[{{"name":"A","subject":"a","version":1}}]}}
        POST /subjects/c/versions {{<C b:B a:A>,{same_text}}} => {{"version":1}}
        POST /subjects/d/versions {{<C b:B a:A>,{other_text}}} => 42201
        PUT /config/d {{"validateNewSchemas":false}}
        POST /subjects/d/versions {{<C b:B a:A>,{other_text}}} => {{"version":1}}
        DELETE /config/d
        POST /subjects/d/versions {{<C b:B a:A>,{other_text}}} => {{"version":1}}"#,
        same_text = references(2),
        other_text = references(3),
    ));
}

#[test]
fn the_metadata_of_a_new_version_does_not_hide_an_old_one() {
    Node::after(
        r#"POST /subjects/a/versions {<A v:int>}
        POST /subjects/a/versions {<A v:long>,"metadata":{"properties":{"owner":"sales"}}}
        POST /subjects/a {<A v:int>} => {"version":1}
        POST /subjects/a/versions {<A v:int>} => {"version":1}
        POST /subjects/a {<A v:long>} => {"version":2}"#,
    );
}

#[test]
fn a_number_that_an_earlier_version_normalized_is_still_found() {
    let text = |number| format!("message M {{\\n  optional double d = 1 [default = {number}];\\n}}\\n");
    let body = |number| format!(r#"{{"schemaType":"PROTOBUF","schema":"{}"}}"#, text(number));
    Node::after(&format!(
        r#"POST /subjects/a/versions {stored}
        POST /subjects/a/versions?normalize=true {stored} => {{"version":1}}
        POST /subjects/a?normalize=true {other} => 40403"#,
        stored = body("2.0"),
        other = body("20"),
    ));
}

#[test]
fn a_writer_does_not_learn_inherited_metadata() {
    let mut node =
        Node::after(r#"POST /subjects/a/versions {<A v:int>,"metadata":{"properties":{"key":"secret"}}}"#);
    let may_write = |it: registry::Permission<'_>, _| it.operation == registry::Operation::Write;
    assert!(!node.run_as(&may_write, "POST /subjects/a/versions {<A v:long>}").contains("secret"));
    assert!(node.run_as(&|_, _| true, "POST /subjects/a/versions {<A v:long>}").contains("secret"));
}
