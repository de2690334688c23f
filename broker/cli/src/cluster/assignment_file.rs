//! The JSON format of `kafka-reassign-partitions.sh`.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and use files directly")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use client::admin::cluster::TopicPartition;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::format_partition;
use crate::failure::Failure;
use crate::output::Output;
use crate::text_file;

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct AssignmentFile {
    version: Option<u32>,
    #[serde(default)]
    pub(super) partitions: Vec<Entry>,
    #[serde(flatten, skip_serializing)]
    unknown: BTreeMap<String, IgnoredAny>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Entry {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) replicas: Vec<i32>,
    /// For each replica, an absolute path or `any`.
    log_dirs: Option<Vec<String>>,
    #[serde(flatten, skip_serializing)]
    unknown: BTreeMap<String, IgnoredAny>,
}

impl AssignmentFile {
    pub(super) fn new(partitions: Vec<Entry>) -> Self {
        Self { version: Some(VERSION), partitions, unknown: BTreeMap::new() }
    }

    /// Reads and validates a file, or standard input for `-`. The partitions are sorted.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let name = if path == Path::new("-") { "standard input".into() } else { path.to_string_lossy() };
        let text = text_file::read(path, text_file::LIST_BYTES_MAX)
            .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
        Self::parse(&text).map_err(|why| Failure::usage(format!("{name}: {why}")).hint(EXPECTED))
    }

    /// It may be a misspelled `log_dirs`.
    pub(super) fn unknown_key(&self) -> Option<&String> {
        self.partitions.iter().flat_map(|it| it.unknown.keys()).chain(self.unknown.keys()).next()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut file: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if let Some(version) = file.version.filter(|version| *version != VERSION) {
            return Err(format!("version {version} is not supported"));
        }
        if file.partitions.is_empty() && file.unknown.contains_key("topics") {
            return Err("it lists topics, not replicas; `millstream cluster move` takes topics".to_owned());
        }
        // An empty list alone is valid: it is the exported plan of a balanced cluster.
        if file.partitions.is_empty() && (file.version.is_none() || !file.unknown.is_empty()) {
            return Err("it lists no partitions".to_owned());
        }
        file.partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        let mut previous = None;
        for entry in &file.partitions {
            let is_repeated = previous.replace(entry.topic_partition()) == Some(entry.topic_partition());
            let checked = if is_repeated { Err("is listed twice".to_owned()) } else { entry.validate() };
            let name = || format_partition(&entry.topic_partition());
            checked.map_err(|why| format!("{} {why}", name().escape_debug()))?;
        }
        Ok(file)
    }

    /// Writes the file, or standard output for `-`.
    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        if path == Path::new("-") {
            let mut output = Output::stdout();
            output.json(self)?;
            return output.flush();
        }
        fs::write(path, self.to_line()).map_err(|error| write_failure(path, &error))
    }

    /// Writes a file that must not exist yet.
    pub(super) fn create(&self, path: &Path) -> Result<(), Failure> {
        let write = |mut file: File| file.write_all(self.to_line().as_bytes()).and_then(|()| file.sync_all());
        File::create_new(path).and_then(write).map_err(|error| write_failure(path, &error))
    }

    fn to_line(&self) -> String {
        serde_json::to_string(self).expect("the keys are strings") + "\n"
    }
}

impl Entry {
    /// `log_dirs` holds the directories that are not `any`, by broker.
    pub(super) fn new(
        (topic, partition): TopicPartition,
        replicas: &[i32],
        log_dirs: &BTreeMap<i32, String>,
    ) -> Self {
        let log_dirs = replicas.iter().map(|id| log_dirs.get(id).map_or(ANY, String::as_str).to_owned());
        let log_dirs = Some(log_dirs.collect());
        Self { topic, partition, replicas: replicas.to_vec(), log_dirs, unknown: BTreeMap::new() }
    }

    pub(super) fn topic_partition(&self) -> TopicPartition {
        (self.topic.clone(), self.partition)
    }

    /// Returns the directories that are not `any`, by broker.
    pub(super) fn log_dirs(&self) -> BTreeMap<i32, String> {
        let named = self.replicas.iter().zip(self.log_dirs.iter().flatten()).filter(|(_, dir)| *dir != ANY);
        named.map(|(id, dir)| (*id, dir.clone())).collect()
    }

    fn validate(&self) -> Result<(), String> {
        if self.replicas.is_empty() {
            return Err("has no replicas".to_owned());
        }
        let mut seen = BTreeSet::new();
        if let Some(id) = self.replicas.iter().find(|id| !seen.insert(**id)) {
            return Err(format!("lists broker {id} twice"));
        }
        let Some(dirs) = &self.log_dirs else { return Ok(()) };
        if dirs.len() != self.replicas.len() {
            return Err(format!("has {} log_dirs for {} replicas", dirs.len(), self.replicas.len()));
        }
        match dirs.iter().find(|dir| *dir != ANY && !dir.starts_with('/')) {
            Some(dir) => Err(format!("has the log directory {dir:?}, which is neither absolute nor \"any\"")),
            None => Ok(()),
        }
    }
}

fn write_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot write {}: {error}; nothing was changed", path.display()))
}

const VERSION: u32 = 1;
const ANY: &str = "any";
const EXPECTED: &str =
    r#"use the form {"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2]}]}"#;

#[cfg(test)]
mod tests {
    use super::*;

    /// As `kafka-reassign-partitions.sh --generate` prints it.
    const KAFKA: &str = concat!(
        r#"{"version":1,"partitions":["#,
        r#"{"topic":"a","partition":0,"replicas":[2,1],"log_dirs":["any","/d"]}]}"#,
        "\n"
    );

    #[test]
    fn a_file_is_read_and_written_as_kafka_does() {
        let entry = &AssignmentFile::parse(KAFKA).unwrap().partitions[0];
        assert_eq!(entry.log_dirs(), BTreeMap::from([(1, "/d".to_owned())]));
        let written = Entry::new(entry.topic_partition(), &entry.replicas, &entry.log_dirs());
        assert_eq!(AssignmentFile::new(vec![written]).to_line(), KAFKA);
    }

    #[test]
    fn invalid_files_are_refused_with_the_reason() {
        let entry = |rest: &str| format!(r#"{{"topic":"a","partition":0,{rest}}}"#);
        let file = |entries: &str| format!(r#"{{"partitions":[{entries}]}}"#);
        let (one, other) = (entry(r#""replicas":[1]"#), r#"{"topic":"b","partition":0,"replicas":[1]}"#);
        assert!(AssignmentFile::parse(&file(&one)).is_ok());
        for (text, why) in [
            (file(&format!("{one},{other},{one}")), "a:0 is listed twice"),
            (file(&entry(r#""replicas":[1,2,1]"#)), "a:0 lists broker 1 twice"),
            (file(&entry(r#""replicas":[]"#)), "a:0 has no replicas"),
            (file(&entry(r#""replica":[1]"#)), "missing field `replicas`"),
            (file(&entry(r#""replicas":[1,2],"log_dirs":["any"]"#)), "1 log_dirs for 2 replicas"),
            (file(&entry(r#""replicas":[1],"log_dirs":["data"]"#)), "neither absolute nor"),
            (file(""), "no partitions"),
            (file(&one).repeat(2), "trailing characters"),
            (r#"{"version":2,"partitions":[]}"#.to_owned(), "version 2"),
            (r#"{"version":1,"topics":[{"topic":"a"}]}"#.to_owned(), "it lists topics"),
        ] {
            let error = AssignmentFile::parse(&text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
