//! A registry with its log, and scripts of requests.

use std::collections::BTreeMap;

use registry::{Check, Decision, Environment, Permission, Record, Registry, Request, Response};
use serde_json::{Value, json};

pub(crate) type Permits<'a> = &'a dyn Fn(Permission<'_>, Check) -> bool;

#[derive(Clone, Default)]
pub(crate) struct Node {
    pub registry: Registry,
    pub log: Vec<Record>,
}

impl Node {
    pub(crate) fn after(script: &str) -> Self {
        let mut node = Self::default();
        node.run(script);
        node
    }

    pub(crate) fn append(&mut self, record: Record) -> bool {
        let is_applied = self.registry.apply(&record.key, record.value.as_deref(), 0);
        self.log.push(record);
        is_applied
    }

    /// Compacts the first `count` records, dropping their tombstones, and replays the log.
    pub(crate) fn compact_first(&mut self, count: usize) -> &mut Self {
        let log = std::mem::take(self).log;
        let last: BTreeMap<_, _> = log.iter().take(count).enumerate().map(|(at, it)| (&it.key, at)).collect();
        for (at, record) in log.iter().enumerate() {
            if at >= count || (last[&record.key] == at && record.value.is_some()) {
                self.append(record.clone());
            }
        }
        self
    }

    pub(crate) fn compact(&mut self) -> &mut Self {
        self.compact_first(usize::MAX)
    }

    pub(crate) fn send(&mut self, method: &str, target: &str, body: &[u8]) -> Response {
        self.send_as(&|_, _| true, method, target, body)
    }

    pub(crate) fn send_as(
        &mut self,
        permits: Permits<'_>,
        method: &str,
        target: &str,
        body: &[u8],
    ) -> Response {
        let request = match Request::parse(method, target) {
            Ok(request) => request,
            Err(response) => return response,
        };
        let environment =
            Environment { cluster_id: "cluster", permits, cancellation: &schema::Cancellation::never() };
        let Decision { records, response } = self.registry.decide(&request, body, &environment);
        assert!(records.is_empty() || (request.may_write() && response.status < 300), "{method} {target}");
        for record in records {
            assert!(self.append(record), "{method} {target}");
        }
        response
    }

    pub(crate) fn run(&mut self, script: &str) -> &mut Self {
        self.run_as(&|_, _| true, script);
        self
    }

    /// Runs lines of the form `METHOD TARGET [BODY] [=> EXPECTED]` or `RECORD KEY [VALUE]`, and returns the
    /// responses. `EXPECTED` is an error code, or JSON of which objects may omit fields.
    pub(crate) fn run_as(&mut self, permits: Permits<'_>, script: &str) -> String {
        let mut responses = String::new();
        for line in script.lines().map(str::trim).filter(|it| !it.is_empty()) {
            let (request, expected) = line.split_once(" => ").map_or((line, None), |(a, b)| (a, Some(b)));
            let mut words = request.splitn(3, ' ');
            let (method, target, body) =
                (words.next().unwrap(), words.next().unwrap(), words.next().map(expand));
            if method == "RECORD" {
                self.append(Record { key: target.into(), value: body.map(Into::into) });
                continue;
            }
            let response = self.send_as(permits, method, target, body.unwrap_or_default().as_bytes());
            let actual: Value = serde_json::from_str(&response.body).unwrap_or_default();
            let actual = actual.get("error_code").unwrap_or(&actual);
            let expected = expected.map(|it| serde_json::from_str(&expand(it)).unwrap());
            let is_expected = expected.map_or(response.status < 300, |it| includes(actual, &it));
            assert!(is_expected, "{line}\n{}", response.body);
            responses += &response.body;
        }
        responses
    }
}

/// Replaces `<text>` with a `schema` field. `<Name a:int b:int=0>` is an Avro record, and `<int>` a type.
pub(crate) fn expand(text: &str) -> String {
    let Some((before, rest)) = text.split_once('<') else { return text.into() };
    let (schema, after) = rest.split_once('>').unwrap();
    let schema = if schema.starts_with(char::is_uppercase) {
        let mut words = schema.split(' ');
        let name = words.next().unwrap();
        let fields = words.map(|field| match field.split([':', '=']).collect::<Vec<_>>()[..] {
            [name, kind] => format!(r#"{{"name":"{name}","type":"{kind}"}}"#),
            [name, kind, default] => format!(r#"{{"name":"{name}","type":"{kind}","default":{default}}}"#),
            _ => panic!("{field}"),
        });
        format!(r#"{{"type":"record","name":"{name}","fields":[{}]}}"#, fields.collect::<Vec<_>>().join(","))
    } else if schema.chars().all(char::is_alphabetic) {
        format!("\"{schema}\"")
    } else {
        schema.into()
    };
    format!("{before}\"schema\":{}{}", json!(schema), expand(after))
}

fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(key, it)| includes(&actual[key], it))
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| includes(a, b))
        }
        _ => actual == expected,
    }
}
