//! Describes where each static value was set. DescribeConfigs only distinguishes static from dynamic, so the
//! key `origin:NAME` adds the rest: `file PATH:LINE`, `environment VARIABLE`, `flag ARGUMENT` or `default …`.

use cluster::metadata::{DescribedConfig, Source};
use settings::setting::Kind;

use crate::Config;
use crate::values::Origin;

pub const PREFIX: &str = "origin:";

pub fn describe(config: &Config) -> Vec<DescribedConfig> {
    let mut lines: Vec<_> = config.values.iter().map(|(name, given)| line(name, &given.origin)).collect();
    lines.extend(config.values.scoped().iter().map(|it| line(&it.to_string(), &it.given.origin)));
    for (index, core) in config.cores.iter().enumerate() {
        lines.extend(core.values.iter().map(|(name, it)| line(&format!("core.{index}.{name}"), &it.origin)));
    }
    lines
}

fn line(name: &str, origin: &Origin) -> DescribedConfig {
    let value = match origin {
        Origin::SingleNode => "default for this kind of node".to_owned(),
        Origin::File { path, line, .. } => format!("file {path}:{line}"),
        Origin::KafkaVariable(_) | Origin::Environment(_) => format!("environment {origin}"),
        Origin::Default(_) | Origin::Dev | Origin::CommandLine(_) => format!("flag {origin}"),
        Origin::Running => "dynamic".to_owned(),
    };
    DescribedConfig {
        name: format!("{PREFIX}{name}"),
        value: Some(value),
        source: Source::Static,
        kind: Some(Kind::String),
        is_sensitive: false,
        is_read_only: true,
        synonyms: Vec::new(),
        doc: "",
    }
}
