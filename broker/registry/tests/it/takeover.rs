//! Records that other registries wrote.

use json::testing::{RESERVED_KEY, stack_overflow};

use crate::node::Node;

#[test]
fn every_spelling_of_a_key_gets_a_tombstone() {
    Node::after(
        r#"
        RECORD {"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"} {"id":1,<int>}
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":1,"node":0} {"id":1,<int>}
        RECORD {"keytype":"CONFIG","subject":null,"magic":0} {"compatibilityLevel":"NONE"}
        RECORD {"magic":0,"keytype":"MODE","subject":"a"} {"mode":"READWRITE"}
        DELETE /config => {"compatibilityLevel":"NONE"}
        DELETE /subjects/a/versions/1
        DELETE /subjects/a/versions/1?permanent=true
        "#,
    )
    .compact()
    .run(
        r#"
        GET /subjects?deleted=true => []
        GET /config => {"compatibilityLevel":"BACKWARD"}
        GET /mode/a => 40409
        "#,
    );
}

#[test]
fn a_write_that_lost_redpandas_race_is_ignored_at_any_offset() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":7,"node":0} {"id":1,<int>}
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":7,"node":1} {"id":1,<long>}
        RECORD {"keytype":"SCHEMA","subject":"a","version":2,"magic":1,"seq":9,"node":1} {"id":2,<long>}
        GET /schemas => [{"id":1,<int>},{"id":2,<long>}]
        "#,
    );
}

#[test]
fn an_id_keeps_its_first_text() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":"b","version":1,"magic":1} {"id":1,<int>}
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"id":1,<long>}
        GET /schemas/ids/1 => {<int>}
        DELETE /subjects/b/versions/1
        "#,
    )
    .compact()
    .run(
        r#"
        GET /schemas/ids/1 => {<int>}
        "#,
    );
}

#[test]
fn versions_that_were_cleared_without_tombstones_do_not_return() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":"a","version":5,"magic":1} {"id":1,<int>}
        RECORD {"keytype":"DELETE_SUBJECT","subject":"a","magic":0} {"subject":"a","version":5}
        RECORD {"keytype":"CLEAR_SUBJECT","subject":"a","magic":0} {"subject":"a"}
        POST /subjects/a/versions {<long>} => {"id":2,"version":1}
        DELETE /subjects/a
        "#,
    )
    .compact()
    .run(
        r#"
        GET /subjects/a/versions?deleted=true => [1]
        "#,
    );
}

#[test]
fn stored_text_is_found_and_never_printed_again() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"id":1,<{"type": "int"}>}
        RECORD {"keytype":"SCHEMA","subject":"b","version":1,"magic":1} {"id":2,<A a:int="x">}
        RECORD {"keytype":"SCHEMA","subject":"c","version":1,"magic":1} {"id":3,<{broken>}
        POST /subjects/a {<int>} => {"id":1,<{"type": "int"}>}
        DELETE /subjects/a/versions/1
        POST /subjects/a/versions {<int>} => {"id":1,"version":2,<{"type": "int"}>}
        POST /subjects/b/versions {<A a:int="x">} => {"id":2}
        POST /subjects/b/versions {<A a:int=0>} => {"id":4}
        POST /subjects/c {<{broken>} => {"id":3}
        POST /subjects/c/versions {<int>} => 40901
        "#,
    );
}

#[test]
fn unreadable_records_are_skipped_but_their_ids_stay_used() {
    Node::after(
        r#"
        RECORD nonsense {}
        RECORD {"keytype":"ASSOC","magic":0} {}
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1}
        RECORD {"keytype":"SCHEMA","subject":"a","version":2,"magic":1} nonsense
        RECORD {"keytype":"SCHEMA","subject":"a","version":3,"magic":1} {"id":9,"schemaType":"XML","schema":""}
        GET /subjects => []
        POST /subjects/b/versions {<int>} => {"id":10}
        "#,
    );
}

#[test]
fn an_object_is_no_property_of_metadata_whatever_its_key() {
    for object in [format!(r#"{{"{RESERVED_KEY}":"1"}}"#), stack_overflow()] {
        let config =
            format!(r#"{{"compatibilityLevel":"NONE","defaultMetadata":{{"properties":{{"a":{object}}}}}}}"#);
        let mut node =
            Node::after(&format!(r#"RECORD {{"keytype":"CONFIG","subject":"a","magic":0}} {config}"#));
        assert_eq!(node.send("PUT", "/config/a", config.as_bytes()).status, 400);
        node.run("GET /config/a => 40408");
    }
}

#[test]
fn a_referrer_may_precede_its_reference() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":"b","version":1,"magic":1} {"id":2,<B a:A>,"references":[{"name":"A","subject":"a","version":1}]}
        GET /schemas/ids/2?format=resolved => 42201
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"id":1,<A>}
        GET /schemas/ids/2/schema?format=resolved => {"fields":[{"type":{"name":"A"}}]}
        DELETE /subjects/a => 42206
        "#,
    );
}

#[test]
fn a_deletion_without_a_version_covers_the_whole_subject() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":0,"node":0} {"id":1,<int>}
        RECORD {"keytype":"DELETE_SUBJECT","subject":"a","magic":0,"seq":1,"node":0} {"subject":"a"}
        GET /subjects?deletedOnly=true => ["a"]
        "#,
    );
}

#[test]
fn any_change_keeps_the_ids_that_another_registry_deleted() {
    Node::after(
        r#"
        RECORD {"keytype":"SCHEMA","subject":":.x:a","version":1,"magic":1} {"id":9,<int>}
        RECORD {"keytype":"SCHEMA","subject":":.x:a","version":1,"magic":1}
        PUT /config/:.__GLOBAL: {"compatibility":"BACKWARD"}
        "#,
    )
    .compact()
    .run(r#"POST /subjects/:.x:b/versions {<long>} => {"id":10}"#);
}
