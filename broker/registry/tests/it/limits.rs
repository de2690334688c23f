//! The time and the memory of requests.

use registry::{CACHE_BYTES_MAX, Environment, Request};
use schema::Cancellation;
use serde_json::{Value, json};
use test_support::allocations::{CountingAllocator, cost_of};

use crate::node::Node;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn body(schema: &Value) -> Vec<u8> {
    json!({"schemaType": "JSON", "schema": schema.to_string()}).to_string().into()
}

#[test]
fn a_cancelled_request_has_neither_a_verdict_nor_records() {
    let mut node = Node::after("");
    let old = json!({"patternProperties": {"(a|ab){2000}c": false}});
    assert_eq!(node.send("POST", "/subjects/a/versions", &body(&old)).status, 200);
    let new = body(&json!({"properties": {"a".repeat(500): {}}}));
    for target in ["/subjects/a/versions", "/compatibility/subjects/a/versions"] {
        let request = Request::parse("POST", target).unwrap();
        let decide = |cancellation: &Cancellation<'_>| {
            node.registry.decide(
                &request,
                &new,
                &Environment { cluster_id: "", permits: &|_, _| true, cancellation },
            )
        };
        assert_eq!(decide(&Cancellation::never()).response.status, 200);
        for checks in [0, 1, 2, 10] {
            let count = std::cell::Cell::new(0);
            let decision = decide(&Cancellation::when(&|| count.replace(count.get() + 1) == checks));
            assert!(decision.records.is_empty() && decision.response.body.contains("50002"), "{checks}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_cache_of_parsed_schemas_is_limited_by_their_memory() {
    let mut node = Node::after(r#"PUT /config {"compatibility":"NONE"}"#);
    let ((), cost) = cost_of(|| {
        for version in 1..=20 {
            // A text of 500 bytes, whose patterns take 12 MiB.
            let patterns =
                (0..8).map(|it| json!({"pattern": format!("(?:abcdefghij){{9900}}{version}.{it}")}));
            node.send(
                "POST",
                &format!("/subjects/s{version}/versions"),
                &body(&json!({"allOf": patterns.collect::<Value>()})),
            );
            assert_eq!(node.send("GET", &format!("/schemas/ids/{version}?format=resolved"), b"").status, 200);
        }
    });
    assert!((CACHE_BYTES_MAX / 2..CACHE_BYTES_MAX + (20 << 20)).contains(&cost.peak), "{}", cost.peak);
}
