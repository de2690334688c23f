//! Compares responses and records with those of Confluent Schema Registry.

use registry::Record;
use serde::Deserialize;
use serde_json::Value;

use crate::node::Node;

#[derive(Deserialize)]
pub(crate) struct Exchange {
    pub method: String,
    pub path: String,
    #[serde(default)]
    pub body: Value,
    status: u16,
    response: Value,
}

pub(crate) fn exchanges() -> Vec<Exchange> {
    let lines = include_str!("../fixtures/registry-exchanges.jsonl").lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

pub(crate) fn records() -> Vec<Record> {
    let record = |line| {
        let fields: Value = serde_json::from_str(line).unwrap();
        Record {
            key: fields["key"].as_str().unwrap().into(),
            value: fields["value"].as_str().map(Into::into),
        }
    };
    include_str!("../fixtures/schemas-topic.jsonl").lines().map(record).collect()
}

#[test]
fn the_requests_give_the_same_responses_and_records() {
    let mut node = Node::default();
    exchanges().iter().for_each(|exchange| check(&mut node, exchange));
    let print =
        |it: Record| [Some(it.key), it.value].map(|bytes| bytes.map(|it| String::from_utf8(it).unwrap()));
    let expected = records().into_iter().filter(|it| !it.key.starts_with(br#"{"keytype":"NOOP""#));
    assert_eq!(node.log.into_iter().map(print).collect::<Vec<_>>(), expected.map(print).collect::<Vec<_>>());
}

#[test]
fn the_topic_is_taken_over_after_any_compaction() {
    let (mut node, last) = (Node::default(), exchanges().pop().unwrap());
    assert!(records().into_iter().all(|record| node.append(record)));
    for count in 0..=node.log.len() {
        let mut node = node.clone();
        check(node.compact_first(count), &last);
        node.run(r#"POST /subjects/new/versions {<int>} => {"id":101}"#);
    }
}

fn check(node: &mut Node, Exchange { method, path, body, status, response }: &Exchange) {
    let actual = node.send(method, path, body.to_string().as_bytes());
    assert_eq!(actual.status, *status, "{method} {path}: {}", actual.body);
    let actual =
        if response.is_string() { actual.body.into() } else { serde_json::from_str(&actual.body).unwrap() };
    assert_eq!(comparable("", &actual), comparable("", response), "{method} {path}");
}

/// Removes times and wording.
fn comparable(name: &str, value: &Value) -> Value {
    match (name, value) {
        ("ts", Value::Number(_)) | ("message", Value::String(_)) => Value::Null,
        ("messages", Value::String(text)) => text.replace('"', "'").split("description").next().into(),
        (_, Value::Array(items)) => items.iter().map(|it| comparable(name, it)).collect(),
        (_, Value::Object(fields)) => fields.iter().map(|(name, it)| (name, comparable(name, it))).collect(),
        _ => value.clone(),
    }
}
