//! Loads workloads: built-in ones by name, and files by path.

use std::path::Path;

use toml::de::DeTable;

use super::Workload;
use super::check::Violation;
use crate::failure::Failure;
use crate::toml_file;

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

/// Loads a built-in workload by name, or a workload file by path.
pub(crate) fn load(name_or_path: &str) -> Result<Workload, Failure> {
    if let Some((name, text)) = SHIPPED.iter().find(|(name, _)| *name == name_or_path) {
        return parse(&format!("{name}.toml"), text);
    }
    let looks_like_a_path = name_or_path.contains('/') || name_or_path.ends_with(".toml");
    if !looks_like_a_path && !Path::new(name_or_path).exists() {
        let names = SHIPPED.iter().map(|(name, _)| *name);
        let suggestion = toml_file::did_you_mean(name_or_path, names.clone());
        let names = names.collect::<Vec<_>>().join(", ");
        return Err(Failure::usage(format!(
            "no built-in workload is called `{name_or_path}`{suggestion}\nbuilt-in: {names}\na file path must end in .toml or contain a /"
        )));
    }
    let unreadable = |error| Failure::usage(format!("{name_or_path}: {error}"));
    parse(name_or_path, &security::text::read(name_or_path).map_err(unreadable)?)
}

/// Parses and validates the text of a workload file.
pub(crate) fn parse(path: &str, text: &str) -> Result<Workload, Failure> {
    let mut workload: Workload = toml_file::parse(path, text)?;
    workload.complete(names_partitioner(text));
    let mut violations = workload.check();
    violations.extend(keys_beside_none(&workload, text));
    if violations.is_empty() {
        return Ok(workload);
    }
    let locate = |it: Violation| toml_file::problem_of(path, text, it.keys, it.message).to_string();
    Err(Failure::usage(violations.into_iter().map(locate).collect::<Vec<_>>().join("\n")))
}

fn names_partitioner(text: &str) -> bool {
    let file: toml::Table = text.parse().unwrap_or_default();
    file.get("produce").is_some_and(|produce| produce.get("partitioner").is_some())
}

/// Rejects extra settings next to `kind = "none"`, which serde accepts for a variant without fields.
fn keys_beside_none(workload: &Workload, text: &str) -> Option<Violation> {
    let file = DeTable::parse(text).ok()?.into_inner();
    let keys = file.get("records")?.get_ref().get("keys")?.get_ref().as_table()?;
    let has_extra_keys = workload.records.keys == super::Keys::None && keys.len() > 1;
    has_extra_keys.then(|| Violation {
        keys: &["records", "keys", "kind"],
        message: "keys of kind `none` have no other settings".to_owned(),
    })
}
