//! Applies an OMB driver file for Kafka or Redpanda, which has the settings of Kafka's Java client as
//! `key=value` lines in YAML block scalars.
//!
//! Any setting that is not known here may hold a secret, so notes never quote its value.

use std::str::FromStr;

use security::client_settings::is_printable;
use security::properties::{self, BAD_ESCAPE, Property};

use super::{Converted, yaml};
use crate::client::group::Protocol;
use crate::toml_file::Problem;
use crate::workload::StartPosition;
use yaml::Entry;

/// The Java client's defaults, used for settings that the driver omits.
const BATCH_BYTES: u32 = 16_384;
const IN_FLIGHT: u32 = 5;
/// The default since Kafka 4.0, whose client Redpanda's fork uses. Before, it was 0.
const LINGER_MS: f64 = 5.0;

/// Client settings that do not affect the load, and are ignored without a message. OMB overrides `group.id`.
const SILENT: &[&str] = &[
    "key.serializer",
    "value.serializer",
    "key.deserializer",
    "value.deserializer",
    "client.id",
    "group.id",
];

pub(super) fn apply(path: &str, text: &str, converted: &mut Converted) -> Result<(), Problem> {
    let mut entries = yaml::parse(path, text)?;
    // The other blocks override the common one, wherever it is.
    entries.sort_by_key(|entry| entry.key != "commonConfig");
    let produce = &mut converted.workload.produce;
    (produce.batch_bytes, produce.in_flight, produce.idempotent) = (BATCH_BYTES, IN_FLIGHT, true);
    let mut file =
        File { converted, class: Class::Kafka, linger_ms: None, auto_commit: false, auto_commit_ms: None };
    for entry in &entries {
        file.entry(entry)?;
    }
    file.resolve_producer();
    file.resolve_commits();
    file.resolve_class();
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Kafka,
    Redpanda,
    RedpandaSwarm,
    RedpandaTransactions,
}

struct File<'a> {
    converted: &'a mut Converted,
    class: Class,
    linger_ms: Option<f64>,
    auto_commit: bool,
    auto_commit_ms: Option<f64>,
}

impl File<'_> {
    fn entry(&mut self, entry: &Entry) -> Result<(), Problem> {
        match entry.key.as_str() {
            "name" | "reset" => {}
            "driverClass" => {
                self.class = match entry.value.to_ascii_lowercase() {
                    name if name.contains("redpanda.swarm.") => Class::RedpandaSwarm,
                    name if name.contains("redpanda.tx.") => Class::RedpandaTransactions,
                    name if name.contains("redpanda") => Class::Redpanda,
                    name if name.contains("kafka") => Class::Kafka,
                    _ => return Err(entry.problem(format!("`{}` is not a Kafka driver", entry.value))),
                };
            }
            // OMB does not apply them to existing topics either.
            "replicationFactor" | "topicConfig" if !self.converted.workload.topics.existing.is_empty() => {}
            "replicationFactor" => {
                self.converted.workload.topics.replication_factor = read(entry, &entry.key, &entry.value)?;
            }
            "topicConfig" => {
                let settings =
                    read_properties(entry)?.into_iter().map(|it| (it.name, it.text.trim().to_owned()));
                self.converted.workload.topics.config.extend(settings);
            }
            "commonConfig" | "producerConfig" | "consumerConfig" => {
                for property in read_properties(entry)? {
                    self.client_setting(entry, &property)?;
                }
            }
            other => self.converted.notes.push(format!("the driver's `{other}` is ignored")),
        }
        Ok(())
    }

    fn client_setting(&mut self, entry: &Entry, property: &Property) -> Result<(), Problem> {
        let (key, value) = (property.name.as_str(), property.text.trim());
        // A folded block (`>`) joins all settings into the value of the first.
        let has_more = value.split_once(' ').is_some_and(|(_, rest)| rest.contains('='));
        if has_more && !entry.value.contains('\n') && !key.starts_with("sasl.") {
            return Err(entry.problem(format!("`{}` needs one setting per line, after `|`", entry.key)));
        }
        if entry.key != "consumerConfig" && self.producer_setting(entry, key, value)?
            || entry.key != "producerConfig" && self.consumer_setting(entry, key, value)?
        {
            return Ok(());
        }
        match key {
            "security.protocol" => {
                self.converted.notes.push("pass the TLS and SASL settings with --command-config".into())
            }
            "bootstrap.servers" => {
                self.converted.notes.push(format!("bootstrap.servers {value}: pass it with --bootstrap"));
            }
            _ if SILENT.contains(&key) => {}
            _ => {
                let name = (is_printable(key) && !value.is_empty()).then(|| format!("`{key}`"));
                let name = name.unwrap_or_else(|| format!("line {}", entry.line + property.name_at.line));
                self.converted.notes.push(format!("{}: {name} is ignored", entry.key));
            }
        }
        Ok(())
    }

    /// Returns whether the setting is known.
    fn producer_setting(&mut self, entry: &Entry, key: &str, value: &str) -> Result<bool, Problem> {
        let produce = &mut self.converted.workload.produce;
        match key {
            "acks" => produce.acks = if value == "all" { -1 } else { read(entry, key, value)? },
            "linger.ms" => self.linger_ms = Some(read(entry, key, value)?),
            // Kafka: a batch size of 0 turns batching off.
            "batch.size" => produce.batch_bytes = read::<u32>(entry, key, value)?.max(1),
            "compression.type" => value.clone_into(&mut produce.codec),
            "max.in.flight.requests.per.connection" => produce.in_flight = read(entry, key, value)?,
            "enable.idempotence" => produce.idempotent = read(entry, key, &value.to_lowercase())?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns whether the setting is known.
    fn consumer_setting(&mut self, entry: &Entry, key: &str, value: &str) -> Result<bool, Problem> {
        let consume = &mut self.converted.workload.consume;
        match (key, value.to_lowercase().as_str()) {
            ("fetch.min.bytes", _) => consume.min_bytes = read(entry, key, value)?,
            ("fetch.max.wait.ms", _) => consume.max_wait_ms = read(entry, key, value)?,
            ("group.protocol", "classic") => consume.group = consume.group.and(Some(Protocol::Classic)),
            ("group.protocol", "consumer") => consume.group = consume.group.and(Some(Protocol::Consumer)),
            ("enable.auto.commit", value) => self.auto_commit = value == "true",
            ("auto.commit.interval.ms", _) => self.auto_commit_ms = Some(read(entry, key, value)?),
            ("auto.offset.reset", "earliest") if !self.converted.workload.topics.existing.is_empty() => {
                consume.from = StartPosition::Beginning;
            }
            ("auto.offset.reset", "earliest" | "latest") | ("max.partition.fetch.bytes", "1048576") => {}
            ("max.partition.fetch.bytes", _) => {
                self.note("max.partition.fetch.bytes is ignored: a fetch asks for 1 MiB per partition");
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn resolve_producer(&mut self) {
        let Converted { workload, notes, .. } = &mut *self.converted;
        let produce = &mut workload.produce;
        // Kafka: idempotence is enabled by default, unless `acks` or the in-flight limit conflict with it.
        produce.idempotent &= produce.acks == -1 && produce.in_flight <= IN_FLIGHT;
        produce.linger_ms = match (self.linger_ms, self.class) {
            (None, Class::Kafka) => {
                notes.push(format!(
                    "linger.ms is not set: it is 0, but {LINGER_MS} in clients since Kafka 4.0"
                ));
                0.0
            }
            (linger_ms, _) => linger_ms.unwrap_or(LINGER_MS),
        };
        if produce.acks == 0 {
            produce.acks = 1;
            notes.push("acks=0 became acks=1, which is slower: only acknowledged records are counted".into());
        }
        if produce.codec != "none" {
            notes.push(
                "OMB repeats its payloads, so they may compress far better; see records.randomness".into(),
            );
        }
    }

    /// The other classes commit every five seconds, which is also the default of a workload and of Java.
    fn resolve_commits(&mut self) {
        let consume = &mut self.converted.workload.consume;
        if let Some(ms) = self.auto_commit_ms.filter(|_| self.auto_commit) {
            consume.commit_interval_ms = ms.max(1.0);
        }
        let commits_each_poll =
            self.class == Class::RedpandaSwarm || self.class == Class::Kafka && !self.auto_commit;
        if commits_each_poll && consume.consumers > 0 {
            self.note(
                "this driver commits offsets after every poll; here, consume.commit_interval_ms applies",
            );
        }
    }

    fn resolve_class(&mut self) {
        match self.class {
            Class::Kafka => return,
            Class::Redpanda => {}
            Class::RedpandaSwarm => {
                self.note(
                    "the swarm driver repeats each group on every worker; this is the load of one worker",
                );
            }
            Class::RedpandaTransactions => {
                self.note(
                    "records are written WITHOUT transactions; the command `transactions` measures those",
                );
            }
        }
        if self.converted.has_default_warm_up {
            self.note("warmupDurationMinutes is not set: it is 1, but 30 in Redpanda's fork");
        }
    }

    fn note(&mut self, note: &str) {
        self.converted.notes.push(note.to_owned());
    }
}

fn read_properties(entry: &Entry) -> Result<Vec<Property>, Problem> {
    properties::read(&entry.value).map_err(|_| entry.problem(format!("`{}`: {BAD_ESCAPE}", entry.key)))
}

fn read<N: FromStr>(entry: &Entry, key: &str, value: &str) -> Result<N, Problem> {
    value.parse().map_err(|_| entry.problem(format!("`{key}`: invalid value `{value}`")))
}
