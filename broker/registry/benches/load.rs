//! Times loading 100,000 schemas of 1 KiB, and then registering more: `cargo bench -p registry`.
#![allow(clippy::disallowed_methods)]

use std::time::Instant;

use registry::{Environment, Registry, Request};
use serde_json::json;

const SCHEMAS: usize = 100_000;
const REGISTRATIONS: usize = 1000;

fn main() {
    let fields: Vec<_> = (0..30).map(|n| json!({"name": format!("field{n}"), "type": "string"})).collect();
    let fields = json!(fields).to_string();
    let schema = |id| format!(r#"{{"type":"record","name":"Order","doc":"{id}","fields":{fields}}}"#);
    for subjects in [SCHEMAS, SCHEMAS / 10] {
        let record = |n: usize| {
            let (subject, version) = (format!("topic{}-value", n % subjects), n / subjects + 1);
            let key =
                format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
            (
                key,
                json!({"subject": subject, "version": version, "id": n + 1, "schema": schema(n)}).to_string(),
            )
        };
        let records: Vec<_> = (0..SCHEMAS).map(record).collect();
        let (mut registry, start) = (Registry::default(), Instant::now());
        for (key, value) in &records {
            assert!(registry.apply(key.as_bytes(), Some(value.as_bytes()), 0));
        }
        println!("loading {SCHEMAS} schemas in {subjects} subjects: {:.2?}", start.elapsed());

        let cancellation = &schema::Cancellation::never();
        let (environment, start) =
            (Environment { cluster_id: "", permits: &|_, _| true, cancellation }, Instant::now());
        for n in 0..REGISTRATIONS {
            let request = Request::parse("POST", &format!("/subjects/topic{n}-value/versions"));
            let body = json!({"schema": schema(SCHEMAS + n)}).to_string();
            let decision =
                registry.decide(&request.expect("the route exists"), body.as_bytes(), &environment);
            assert_eq!(decision.records.len(), 1);
        }
        println!("deciding a registration: {:.2?}", start.elapsed() / REGISTRATIONS as u32);
    }
}
