//! Loads workloads: built-in ones by name, and files by path.

use std::fs;
use std::io;
use std::path::Path;

use super::Workload;
use super::check::Violation;
use crate::toml_file::{self, Problem};

/// The name and contents of each built-in workload.
pub(crate) const SHIPPED: &[(&str, &str)] = &[
    ("paced-1k", include_str!("../../workloads/paced-1k.toml")),
    ("small-100b", include_str!("../../workloads/small-100b.toml")),
    ("big-1m", include_str!("../../workloads/big-1m.toml")),
    ("partitions-1k", include_str!("../../workloads/partitions-1k.toml")),
    ("keyed-1k", include_str!("../../workloads/keyed-1k.toml")),
    ("many-partitions", include_str!("../../workloads/many-partitions.toml")),
    ("many-partitions-10k", include_str!("../../workloads/many-partitions-10k.toml")),
    ("many-clients", include_str!("../../workloads/many-clients.toml")),
    ("many-clients-10k", include_str!("../../workloads/many-clients-10k.toml")),
    ("fan-out", include_str!("../../workloads/fan-out.toml")),
    ("fan-out-1", include_str!("../../workloads/fan-out-1.toml")),
    ("fan-out-5", include_str!("../../workloads/fan-out-5.toml")),
    ("catch-up", include_str!("../../workloads/catch-up.toml")),
    ("lagging", include_str!("../../workloads/lagging.toml")),
    ("burst", include_str!("../../workloads/burst.toml")),
    ("compacted-keys", include_str!("../../workloads/compacted-keys.toml")),
    ("in-groups", include_str!("../../workloads/in-groups.toml")),
    ("mixed", include_str!("../../workloads/mixed.toml")),
    ("replicated", include_str!("../../workloads/replicated.toml")),
    ("replicated-single", include_str!("../../workloads/replicated-single.toml")),
    ("durable-single", include_str!("../../workloads/durable-single.toml")),
    ("soak", include_str!("../../workloads/soak.toml")),
];

/// An error while loading a workload.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorkloadError {
    #[error(
        "no built-in workload is called `{name}`{suggestion}\nbuilt-in: {shipped}\na file path must end in .toml or contain a /"
    )]
    Unknown { name: String, suggestion: String, shipped: String },
    #[error("{path}: {error}")]
    Unreadable { path: String, error: io::Error },
    #[error("{}", lines(.0))]
    Invalid(Vec<Problem>),
}

/// Loads a built-in workload by name, or a workload file by path.
pub(crate) fn load(name_or_path: &str) -> Result<Workload, WorkloadError> {
    if let Some((name, text)) = SHIPPED.iter().find(|(name, _)| *name == name_or_path) {
        return parse(&format!("{name}.toml"), text);
    }
    let looks_like_a_path = name_or_path.contains('/') || name_or_path.ends_with(".toml");
    if !looks_like_a_path && !Path::new(name_or_path).exists() {
        let names = SHIPPED.iter().map(|(name, _)| *name);
        return Err(WorkloadError::Unknown {
            name: name_or_path.to_owned(),
            suggestion: toml_file::did_you_mean(name_or_path, names.clone()),
            shipped: names.collect::<Vec<_>>().join(", "),
        });
    }
    let unreadable = |error| WorkloadError::Unreadable { path: name_or_path.to_owned(), error };
    parse(name_or_path, &fs::read_to_string(name_or_path).map_err(unreadable)?)
}

/// Parses and validates the text of a workload file.
pub(crate) fn parse(path: &str, text: &str) -> Result<Workload, WorkloadError> {
    let mut workload: Workload =
        toml_file::parse(path, text).map_err(|problem| WorkloadError::Invalid(vec![problem]))?;
    workload.complete(names_partitioner(text));
    let mut violations = workload.check();
    violations.extend(keys_beside_none(&workload, text));
    if violations.is_empty() {
        return Ok(workload);
    }
    let locate = |violation: Violation| toml_file::problem_of(path, text, violation.keys, violation.message);
    Err(WorkloadError::Invalid(violations.into_iter().map(locate).collect()))
}

fn names_partitioner(text: &str) -> bool {
    let file: toml::Table = text.parse().unwrap_or_default();
    file.get("produce").is_some_and(|produce| produce.get("partitioner").is_some())
}

/// Rejects extra settings next to `kind = "none"`, which serde accepts for a variant without fields.
fn keys_beside_none(workload: &Workload, text: &str) -> Option<Violation> {
    let keys: &[&str] = &["records", "keys"];
    let has_extra_keys = workload.records.keys == super::Keys::None && toml_file::key_count(text, keys) > 1;
    has_extra_keys.then(|| Violation {
        keys: &["records", "keys", "kind"],
        message: "keys of kind `none` have no other settings".to_owned(),
    })
}

fn lines(problems: &[Problem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}
