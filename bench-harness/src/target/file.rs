//! The TOML file that defines a target.
//!
//! A `{placeholder}` in arguments, environment variables and generated files is replaced at startup; see
//! [`PLACEHOLDERS`].

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::limits::Limits;
use crate::failure::Failure;
use crate::toml_file;
use crate::variant::name_of;

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TargetFile {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) about: String,
    /// A fixed version. With `version_arguments`, the command's output is used instead.
    pub(crate) version: Option<String>,
    #[serde(default)]
    pub(crate) version_arguments: Vec<String>,
    /// Arguments that make the command print a line `Build profile: NAME`.
    #[serde(default)]
    pub(crate) profile_arguments: Vec<String>,
    pub(crate) fsync: Fsync,
    #[serde(default)]
    pub(crate) durability: Durability,
    /// `None` for an external broker, which the harness never starts, stops or deletes.
    pub(crate) start: Option<Start>,
    #[serde(default)]
    pub(crate) stop: Stop,
    #[serde(default)]
    pub(crate) limits: Limits,
    /// Files written to the target's directory before the first start.
    #[serde(default)]
    pub(crate) file: Vec<GeneratedFile>,
}

/// The durability of an acks=all acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Fsync {
    /// The broker fsyncs before every acknowledgement.
    EveryAck,
    /// Write-back is left to the operating system and the device.
    Os,
    Unknown,
}

/// The value of `{durability}` for each fsync policy.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(crate) struct Durability {
    pub(crate) every_ack: Option<String>,
    pub(crate) os: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Start {
    /// A name without a slash is looked up next to this program, then in PATH.
    pub(crate) command: String,
    /// An environment variable that overrides the command. It is not passed on to the broker.
    pub(crate) command_variable: Option<String>,
    #[serde(default)]
    pub(crate) arguments: Vec<String>,
    /// Arguments that the `cores` command appends, with `{cores}` replaced by the core count.
    #[serde(default)]
    pub(crate) cores_arguments: Vec<String>,
    /// The smallest core count that gets `cores_arguments`.
    #[serde(default)]
    pub(crate) cores_arguments_from: u32,
    #[serde(default)]
    pub(crate) environment: BTreeMap<String, String>,
    /// Commands that initialize a fresh directory, run in order.
    #[serde(default)]
    pub(crate) prepare: Vec<Vec<String>>,
    /// If set, the command is a JVM of at least this version.
    pub(crate) java_at_least: Option<u32>,
    /// The name of the jar list that `target get` downloads. `{jars}` expands to its directory.
    pub(crate) jars: Option<String>,
    /// An environment variable that overrides the jar directory.
    pub(crate) jars_variable: Option<String>,
    /// The jar whose file name has the target's version, so that an overridden jar directory is labeled
    /// correctly.
    pub(crate) version_jar: Option<String>,
    #[serde(default = "seconds_60")]
    pub(crate) ready_timeout_s: f64,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Stop {
    /// The time from SIGTERM until the broker is killed.
    pub(crate) timeout_s: f64,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GeneratedFile {
    /// Relative to the target's directory.
    pub(crate) path: PathBuf,
    pub(crate) text: String,
}

impl TargetFile {
    /// Loads a built-in target by name, or a target file by path.
    pub(crate) fn load(name_or_path: &str) -> Result<Self, Failure> {
        let shipped = SHIPPED.iter().find(|(name, _)| *name == name_or_path);
        let text = match shipped {
            Some((_, text)) => (*text).to_owned(),
            None if name_or_path.contains('/') || name_or_path.ends_with(".toml") => {
                let text = security::text::read(name_or_path);
                text.map_err(|error| Failure::usage(format!("cannot read {name_or_path}: {error}")))?
            }
            None => {
                let names = SHIPPED.iter().map(|(name, _)| *name);
                let suggestion = toml_file::did_you_mean(name_or_path, names.clone());
                let names = names.collect::<Vec<_>>().join(", ");
                return Err(Failure::usage(format!(
                    "there is no target `{name_or_path}`{suggestion}\nbuilt-in: {names}\na file path must end in .toml or contain a /"
                )));
            }
        };
        Self::parse(name_or_path, &text).map_err(Failure::Usage)
    }

    fn parse(path: &str, text: &str) -> Result<Self, String> {
        let file: Self = toml_file::parse(path, text).map_err(|problem| problem.to_string())?;
        file.check().map_err(|why| format!("{path}: {why}"))?;
        Ok(file)
    }

    fn check(&self) -> Result<(), String> {
        if !super::is_name(&self.name) {
            return Err(format!(
                "name = {:?}: a name may contain only letters, digits, `-`, `_` and `.`",
                self.name
            ));
        }
        for text in self.texts() {
            if let Some(word) = unknown_placeholder(text) {
                let known = PLACEHOLDERS.join("}, {");
                return Err(format!(
                    "{text:?}: unknown placeholder `{{{word}}}`; expected one of {{{known}}}"
                ));
            }
        }
        for file in &self.file {
            let is_below = file.path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
            if !is_below || file.path.as_os_str().is_empty() {
                return Err(format!(
                    "file.path = {:?}: must be a relative path below the target's directory",
                    file.path
                ));
            }
        }
        if self.start.as_ref().is_some_and(|start| start.prepare.iter().any(Vec::is_empty)) {
            return Err("start.prepare has an empty command".into());
        }
        for (key, value) in [
            ("start.ready_timeout_s", self.start.as_ref().map_or(1.0, |start| start.ready_timeout_s)),
            ("stop.timeout_s", self.stop.timeout_s),
        ] {
            if !(0.0..=86_400.0).contains(&value) {
                return Err(format!("{key} = {value}: must be 0 to 86400 seconds"));
            }
        }
        self.limits.cpu_list()?;
        self.durability_value(self.fsync).map(|_| ())
    }

    /// All strings in which placeholders are expanded.
    fn texts(&self) -> impl Iterator<Item = &String> {
        let start = self.start.iter().flat_map(|start| {
            let prepare = start.prepare.iter().flatten();
            start.arguments.iter().chain(start.environment.values()).chain(prepare)
        });
        start.chain(self.file.iter().map(|file| &file.text))
    }

    /// Returns the value of `{durability}` for an fsync policy.
    pub(crate) fn durability_value(&self, fsync: Fsync) -> Result<&str, String> {
        let value = match fsync {
            Fsync::EveryAck => self.durability.every_ack.as_deref(),
            Fsync::Os => self.durability.os.as_deref(),
            Fsync::Unknown => None,
        };
        let is_used = self.texts().any(|text| text.contains("{durability}"));
        match value {
            Some(value) => Ok(value),
            None if !is_used => Ok(""),
            None => Err(format!("[durability] has no entry for fsync = \"{}\"", name_of(fsync))),
        }
    }
}

impl Fsync {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        [Self::EveryAck, Self::Os, Self::Unknown].into_iter().find(|fsync| name_of(fsync) == name)
    }
}

impl Default for Stop {
    fn default() -> Self {
        Self { timeout_s: 30.0 }
    }
}

fn seconds_60() -> f64 {
    60.0
}

/// Expands `{placeholder}`s. Other braces are left unchanged.
pub(crate) fn expanded(text: &str, values: &BTreeMap<&'static str, String>) -> String {
    let mut pieces = text.split('{');
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once('}').and_then(|(word, after)| Some((values.get(word)?, after))) {
            Some((value, after)) => expanded.extend([value, after]),
            None => expanded.extend(["{", piece]),
        }
    }
    expanded
}

/// Only lowercase letters and underscores make a placeholder, so that a generated file may contain JSON.
fn unknown_placeholder(text: &str) -> Option<&str> {
    let is_name = |word: &str| !word.is_empty() && word.chars().all(|c| c == '_' || c.is_ascii_lowercase());
    let mut words = text.split('{').skip(1).filter_map(|piece| Some(piece.split_once('}')?.0));
    words.find(|word| is_name(word) && !PLACEHOLDERS.contains(word))
}

/// The placeholders: the target's directory, the listen address and its parts, the command's path, the jar
/// directory, a random ID in Kafka's format, and the value from `[durability]`.
pub(crate) const PLACEHOLDERS: &[&str] =
    &["dir", "address", "host", "port", "next_port", "command", "jars", "uuid", "durability"];

/// The name and contents of each built-in target.
pub(crate) const SHIPPED: &[(&str, &str)] = &[
    ("millstream", include_str!("../../targets/millstream.toml")),
    ("kafka", include_str!("../../targets/kafka.toml")),
    ("kafka-tuned", include_str!("../../targets/kafka-tuned.toml")),
    ("external", include_str!("../../targets/external.toml")),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_targets_load_by_name() {
        for (name, _) in SHIPPED {
            let file = TargetFile::load(name).unwrap();
            assert_eq!(file.name, *name);
            assert!(!file.about.is_empty());
            let is_external = *name == "external";
            assert_eq!(file.start.is_none(), is_external);
            assert_eq!(file.fsync == Fsync::Unknown, is_external);
        }
    }

    #[test]
    fn unknown_key_is_rejected_with_its_line() {
        let why = TargetFile::parse(
            "x.toml",
            "name = \"x\"\nfsync = \"os\"\n[start]\ncommand = \"y\"\nargs = []\n",
        );
        let why = why.unwrap_err();
        assert!(why.contains("x.toml:5:") && why.contains("args"), "{why}");
    }

    #[test]
    fn invalid_files_are_rejected_with_a_reason() {
        for (text, expected) in [
            ("name = \"x\"\n", "fsync"),
            ("name = \"a b\"\nfsync = \"os\"\n", "may contain only"),
            ("name = \"x\"\nfsync = \"sometimes\"\n", "sometimes"),
            (
                "name = \"x\"\nfsync = \"os\"\n[start]\ncommand = \"y\"\narguments = [\"{directory}\"]\n",
                "{directory}",
            ),
            (
                "name = \"x\"\nfsync = \"os\"\n[start]\ncommand = \"y\"\narguments = [\"{durability}\"]\n",
                "[durability]",
            ),
            ("name = \"x\"\nfsync = \"os\"\n[[file]]\npath = \"../x\"\ntext = \"\"\n", "below"),
            ("name = \"x\"\nfsync = \"os\"\n[[file]]\npath = \"/x\"\ntext = \"\"\n", "below"),
            ("name = \"x\"\nfsync = \"os\"\n[stop]\ntimeout_s = -1.0\n", "seconds"),
            ("name = \"x\"\nfsync = \"os\"\n[limits]\ncpus = \"3-1\"\n", "cpus"),
        ] {
            let why = TargetFile::parse("x.toml", text).unwrap_err();
            assert!(why.contains(expected), "{text}: {why}");
        }
        let Err(Failure::Usage(why)) = TargetFile::load("kafak") else { panic!("no such target") };
        assert!(
            why.contains("did you mean `kafka`?") && why.contains("millstream, kafka, kafka-tuned, external"),
            "{why}"
        );
    }

    #[test]
    fn only_known_placeholders_are_expanded() {
        let values = BTreeMap::from([("port", "9092".to_owned()), ("dir", "/x".to_owned())]);
        assert_eq!(
            expanded("{dir}/a:{port} {\"json\": {}} {Dir} {", &values),
            "/x/a:9092 {\"json\": {}} {Dir} {"
        );
        assert_eq!(expanded("{{port}} {a{dir} {host}", &values), "{9092} {a/x {host}");
        assert_eq!(unknown_placeholder("a} {dir} {\"json\": {}} {Dir} {"), None);
        assert_eq!(unknown_placeholder("{dir} {{no_such}}"), Some("no_such"));
    }
}
