//! `--set KEY=VALUE`: changes a workload from the command line.

use serde_json::{Map, Value};

use super::{Arrivals, Workload};
use crate::failure::Failure;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Overrides {
    /// Override a key of the workload, as in produce.producers=64 or topics.config.retention.ms=60000. An empty
    /// value removes the key. May be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) assignments: Vec<String>,
}

impl Overrides {
    /// Applies the assignments in order, and validates the changed workload.
    pub(crate) fn apply(&self, workload: Workload) -> Result<Workload, Failure> {
        if self.assignments.is_empty() {
            return Ok(workload);
        }
        let wrong =
            |why: String| Failure::usage(format!("--set {}: {why}", self.assignments.join(" --set ")));
        let mut tree = serde_json::to_value(&workload).expect("a workload has only string keys");
        for assignment in &self.assignments {
            assign(&mut tree, assignment)
                .map_err(|why| Failure::usage(format!("--set {assignment}: {why}")))?;
        }
        let names_partitioner = tree.pointer("/produce/partitioner").is_some();
        let mut changed: Workload = serde_json::from_value(tree).map_err(|error| wrong(error.to_string()))?;
        changed.complete(names_partitioner);
        let produce = &mut changed.produce;
        // The file's schedule goes with the file's arrivals. One from the command line is an error.
        if produce.arrivals != workload.produce.arrivals
            && matches!(produce.arrivals, Arrivals::Closed | Arrivals::Max)
        {
            produce.rate.take_if(|rate| Some(*rate) == workload.produce.rate);
            produce.burst.take_if(|burst| Some(*burst) == workload.produce.burst);
        }
        match changed.check().first() {
            Some(violation) => Err(wrong(violation.to_string())),
            None => Ok(changed),
        }
    }
}

fn assign(tree: &mut Value, assignment: &str) -> Result<(), String> {
    let (key, text) = assignment.split_once('=').ok_or("expected KEY=VALUE")?;
    let (key, text) = (key.trim(), text.trim());
    // The names of topic settings contain dots.
    let path: Vec<&str> = match key.strip_prefix("topics.config.") {
        Some(name) => vec!["topics", "config", name.trim_matches('"')],
        None => key.split('.').collect(),
    };
    let (name, parents) = path.split_last().expect("a split has at least one part");
    let mut table = tree.as_object_mut().expect("a workload is a table");
    for parent in parents {
        let inner = table.entry(*parent).or_insert(Value::Null);
        if inner.is_null() {
            *inner = Map::new().into();
        }
        table = inner.as_object_mut().ok_or_else(|| format!("`{parent}` is not a table"))?;
    }
    if text.is_empty() {
        table.remove(*name).ok_or("the workload does not have this key")?;
    } else {
        table.insert((*name).to_owned(), value_of(&path, text));
    }
    Ok(())
}

/// Reads a TOML value. Strings need no quotes, which a shell would remove.
fn value_of(path: &[&str], text: &str) -> Value {
    let parsed = text.parse::<toml::Value>().ok().and_then(|value| serde_json::to_value(value).ok());
    match (path, parsed) {
        (["topics", "existing"], Some(names @ Value::Array(_))) => names,
        (["topics", "existing"], _) => {
            text.split(',').map(|name| name.trim_matches([' ', '"', '[', ']'])).collect()
        }
        (_, Some(quoted @ Value::String(_))) => quoted,
        (["name" | "about"] | ["topics", "config", _], _) | (_, None) => text.into(),
        (_, Some(value)) => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::{Burst, Keys, Partitioner, load};

    fn set(name: &str, assignments: &[&str]) -> Result<Workload, Failure> {
        let assignments = assignments.iter().map(ToString::to_string).collect();
        Overrides { assignments }.apply(load(name).unwrap())
    }

    #[test]
    fn only_the_named_keys_change() {
        let mut expected = load("paced-1k").unwrap();
        expected.name = "7".into();
        expected.records.bytes = 2048;
        expected.records.keys = Keys::Uniform { count: 1000 };
        expected.produce.producers = 64;
        expected.produce.partitioner = Partitioner::RoundRobin;
        expected.produce.burst = Some(Burst { every_s: 2.0, lasts_s: 0.5 });
        expected.topics.config.insert("retention.ms".into(), "60000".into());
        let assignments = [
            "name=7",
            "records.bytes=2KiB",
            "records.keys={ kind = 'uniform', count = 1_000 }",
            "produce.producers=8",
            "produce.producers = 64",
            "produce.partitioner=round_robin",
            "produce.burst.every_s=2",
            "produce.burst.lasts_s=500ms",
            "topics.config.retention.ms=60000",
        ];
        assert_eq!(set("paced-1k", &assignments), Ok(expected));
    }

    #[test]
    fn an_empty_value_restores_the_default() {
        let found = set("in-groups", &["consume.group=", "produce.partitioner="]).unwrap();
        assert_eq!((found.consume.group, found.produce.partitioner), (None, Partitioner::Sticky));
    }

    #[test]
    fn a_schedule_that_no_longer_applies_is_dropped() {
        assert_eq!(set("burst", &["produce.arrivals=max"]), Ok(load("burst").unwrap().at_rate(None)));
        for names in ["topics.existing=a,b.c", "topics.existing=['a', 'b.c']", "topics.existing=[a, b.c]"] {
            let alone = set("burst", &["produce.producers=0", names]).unwrap();
            assert_eq!((alone.produce.rate, alone.produce.burst), (None, None));
            assert_eq!(alone.topics.existing, ["a", "b.c"]);
        }
    }

    #[test]
    fn mistakes_are_usage_errors() {
        for (assignments, why) in [
            (&["seed"][..], "--set seed: expected KEY=VALUE"),
            (&["seed.x=1"], "`seed` is not a table"),
            (&["produce.speed=1"], "unknown field `speed`"),
            (&["produce.speed="], "does not have this key"),
            (&["produce.producers=many"], "invalid type"),
            (&["produce.acks=0"], "produce.acks: acks = 0 is not supported"),
            (&["produce.arrivals=max", "produce.rate=5"], "has no rate"),
        ] {
            let failure = set("paced-1k", assignments).unwrap_err();
            assert!(failure.exit_code() == 2 && failure.to_string().contains(why), "{failure}");
        }
    }
}
