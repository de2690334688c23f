//! Nothing reveals or changes a subject without the permission for it.

use std::cell::RefCell;

use registry::{Check, Operation, Permission};

use crate::node::Node;
use crate::recorded::exchanges;

fn populated() -> Node {
    Node::after(
        r#"
        POST /subjects/a-secret/versions {<A secret:int>} => {"id":1}
        POST /subjects/b-secret/versions {<string>} => {"id":2}
        POST /subjects/mine/versions {<string>}
        POST /subjects/:.secret:mine/versions {<string>}
        POST /subjects/c-secret/versions {<int>,"references":[{"name":"s","subject":"mine","version":1}]}
        POST /subjects/mine-b/versions {<B a:A>,"references":[{"name":"A","subject":"a-secret","version":1}]}
        PUT /config/mine-alias {"alias":"a-secret"}
        PUT /config/secret-alias {"alias":"mine"}
        POST /associations {"resourceName":"t","resourceNamespace":"n","resourceId":"1","associations":[{"subject":"a-secret"}]}
        "#,
    )
}

/// Runs a script as the owner of the subjects that start with `mine`. No response may reveal a secret.
fn check(script: &str) {
    let mut node = populated();
    for line in script.lines() {
        let response = node.run_as(&|it, _| it.subject.is_some_and(|name| name.starts_with("mine")), line);
        assert!(line.contains("secret") || !response.contains("secret"), "{line}: {response}");
    }
}

#[test]
fn lists_and_ids_show_only_readable_subjects() {
    check(
        r#"
        GET /subjects?limit=1 => ["mine"]
        GET /schemas?subjectPrefix=:*:&aliases=true&limit=1 => [{"subject":"mine"}]
        GET /contexts => ["."]
        GET /schemas/ids/1 => 40301
        GET /schemas/ids/1/schema?subject=mine-b => 40301
        GET /schemas/ids/1?subject=mine-alias => 40301
        GET /schemas/ids/2?subject=b-secret => {"subject":"mine"}
        GET /schemas/ids/2/versions => [{"subject":"mine"}]
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d/ids => [{"context":".","id":2}]
        GET /subjects/mine/versions/1/referencedby => []
        DELETE /subjects/mine => 42206
        GET /associations/resources/-/t => []
        "#,
    );
}

#[test]
fn aliases_references_and_contexts_grant_nothing() {
    check(
        r#"
        GET /subjects/mine-alias/versions/1 => 40301
        DELETE /subjects/mine-alias => 40301
        PUT /config/mine {"alias":"b-secret"} => 40301
        GET /contexts/.secret/subjects/mine/versions => 40301
        GET /subjects/:.::.:%6Dine/versions => [1]
        GET /schemas/ids/4?format=resolved => 40301
        POST /subjects/mine-c/versions {<int>,"references":[{"name":"A","subject":"absent","version":1}]} => 40301
        POST /subjects/mine-c/versions {<C b:B>,"references":[{"name":"B","subject":"mine-b","version":1}]} => 40301
        POST /subjects/mine-b/versions {<B a:int>} => 40901
        PUT /mode/mine-c {"mode":"IMPORT"} => 40301
        DELETE /associations/resources/1 => 40301
        "#,
    );
}

#[test]
fn writing_does_not_imply_reading() {
    let script = r#"
        POST /subjects/a/versions {<A>} => 40901
        POST /compatibility/subjects/a/versions?verbose=true {<A>} => {"is_compatible":false}
        POST /subjects/a/versions {"metadata":{}} => 40301
        "#;
    let mut node = Node::after("POST /subjects/a/versions {<A secret:int>}");
    node.run(r#"PUT /config {"compatibility":"FULL"}"#);
    assert!(!node.run_as(&|it, _| it.operation == Operation::Write, script).contains("secret"));
}

#[test]
fn changing_the_mode_does_not_imply_deleting() {
    let mut node = Node::after("POST /subjects/a/versions {<int>}\n DELETE /subjects/a");
    node.run_as(&|it, _| it.operation != Operation::Delete, r#"PUT /mode {"mode":"IMPORT"} => 40301"#);
}

#[test]
fn only_decisive_checks_are_audited_and_name_the_canonical_subject() {
    for (request, expected) in [
        ("GET /subjects", ""),
        ("GET /schemas/ids/1", "Read a-secret"),
        ("GET /contexts/secret/subjects/mine/versions", "Read :.secret:mine"),
        ("GET /config/:.:", "DescribeConfig global"),
        ("DELETE /mode/:.__GLOBAL:", "AlterConfig global"),
        ("DELETE /config/:.secret", "AlterConfig :.secret:"),
    ] {
        let audited = RefCell::new(String::new());
        let permits = |it: Permission<'_>, check| {
            if check == Check::Decisive {
                *audited.borrow_mut() += &format!("{:?} {}", it.operation, it.subject.unwrap_or("global"));
            }
            true
        };
        populated().run_as(&permits, request);
        assert_eq!(audited.take(), expected);
    }
}

#[test]
fn without_permissions_every_registry_looks_empty() {
    let mut node = Node::default();
    for exchange in exchanges() {
        let (method, path, body) = (&exchange.method, &exchange.path, exchange.body.to_string().into_bytes());
        let response = node.send_as(&|_, _| false, method, path, &body);
        if response.status != 403 {
            assert_eq!((method.as_str(), response), ("GET", Node::default().send(method, path, &body)));
        }
        node.send(method, path, &body);
    }
}
