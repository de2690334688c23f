//! Random requests and corrupt input, with fixed seeds. `MILLSTREAM_SEEDS_TIMES` multiplies their number.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use test_support::seeds;

use crate::node::{Node, expand};
use crate::recorded::{exchanges, records};

const EVERYTHING: &str = "/schemas?deleted=true&subjectPrefix=:*:";

#[test]
fn compaction_changes_no_response_and_frees_no_id() {
    let mut statuses = BTreeSet::new();
    for seed in seeds::multiplied(20) {
        let (mut random, mut original, mut compacted) = (Random::new(seed), Node::default(), Node::default());
        let mut guids = BTreeMap::new();
        for step in 1..200 {
            let (method, target, body) = random.request(step);
            let case = format!("seed {seed}, step {step}: {method} {target} {body}");
            let response = original.send(method, &target, body.as_bytes());
            assert_eq!(compacted.send(method, &target, body.as_bytes()), response, "{case}");
            statuses.insert(response.status);
            if random.below(4) == 0 {
                compacted.compact_first(random.below(2 * compacted.log.len() + 1));
            }
            let everything = compacted.send("GET", EVERYTHING, b"");
            assert_eq!(everything, original.send("GET", EVERYTHING, b""), "{case}");
            let mut ids = BTreeSet::new();
            for version in serde_json::from_str::<Vec<Value>>(&everything.body).unwrap() {
                let id = (version["subject"].as_str().unwrap().starts_with(":.x:"), version["id"].as_i64());
                assert_eq!(*guids.entry(id).or_insert(version["guid"].clone()), version["guid"], "{case}");
                ids.insert(id);
            }
            assert_eq!(original.registry.counts().schemas, ids.len(), "{case}");
        }
    }
    assert_eq!(statuses, [200, 204, 404, 409, 422].into());
}

#[test]
fn corrupt_records_and_requests_leave_a_working_registry() {
    let (records, exchanges) = (records(), exchanges());
    for seed in seeds::multiplied(40) {
        let (mut random, mut node) = (Random::new(seed), Node::default());
        for mut record in records.clone() {
            record.key = random.mutate(&record.key);
            record.value = record.value.map(|it| random.mutate(&it));
            node.append(record);
        }
        for exchange in &exchanges {
            let target = random.mutate(exchange.path.as_bytes());
            let body = random.mutate(exchange.body.to_string().as_bytes());
            let response = node.send(&exchange.method, &String::from_utf8_lossy(&target), &body);
            assert!(response.status < 500, "seed {seed}: {response:?}");
        }
        let versions: Vec<Value> = serde_json::from_str(&node.send("GET", EVERYTHING, b"").body).unwrap();
        assert_eq!(versions.len(), node.registry.counts().versions, "seed {seed}");
    }
}

struct Random(fastrand::Rng);

impl Random {
    fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.usize(..bound)
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn request(&mut self, step: usize) -> (&'static str, String, String) {
        let subject = self.pick(&["a", "b", ":.:a", ":.x:a"]);
        let (scope, flag) = (self.pick(&[subject, subject, "", ":.x:"]), self.pick(&["true", "false"]));
        let (version, versions) = (1 + self.below(4), format!("/subjects/{subject}/versions"));
        let schema = expand(self.pick(&[
            "<int>",
            "<long>",
            "<A>",
            "<A a:int=0>",
            r#"<A>,"metadata":{"properties":{"confluent:version":"0"}}"#,
            r#"<long>,"references":[{"name":"A","subject":"a","version":-1}]"#,
        ]));
        let mode = self.pick(&["IMPORT", "IMPORT", "READWRITE", "READWRITE", "READONLY"]);
        let level = self.pick(&["NONE", "NONE", "BACKWARD_TRANSITIVE"]);
        match self.below(20) {
            0..6 => ("POST", versions, format!("{{{schema}}}")),
            6..8 => ("POST", versions, format!(r#"{{{schema},"id":{step}000,"version":{version}}}"#)),
            8..11 => ("DELETE", format!("/subjects/{subject}?permanent={flag}"), String::new()),
            11..14 => ("DELETE", format!("{versions}/{version}?permanent={flag}"), String::new()),
            14 => ("PUT", format!("/mode/{scope}?force={flag}"), format!(r#"{{"mode":"{mode}"}}"#)),
            15 => ("PUT", format!("/config/{scope}"), format!(r#"{{"compatibility":"{level}"}}"#)),
            16 => (
                self.pick(&["GET", "DELETE"]),
                format!("/{}/{scope}", self.pick(&["mode", "config"])),
                String::new(),
            ),
            17 => ("DELETE", "/contexts/.x".into(), String::new()),
            18 => ("GET", "/contexts".into(), String::new()),
            _ => ("GET", format!("/schemas/ids/{version}?subject={scope}&fetchMaxId=true"), String::new()),
        }
    }

    fn mutate(&mut self, bytes: &[u8]) -> Vec<u8> {
        let start = self.below(bytes.len());
        let end = bytes.len().min(start + self.below(3));
        let replacement = match self.below(6) {
            0 => &[self.below(256) as u8],
            1 => self.pick(&["", ":.", ":", "/", "%", "é", "-", "0", "2147483647", "null", "\""]).as_bytes(),
            _ => &bytes[start..end],
        };
        [&bytes[..start], replacement, &bytes[end..]].concat()
    }
}
