//! Applies an OMB Kafka driver file, which has Kafka client settings as `key=value` lines in YAML block
//! scalars.
//!
//! Any setting that is not known here may hold a secret, so notes never quote its value.

use std::str::FromStr;

use super::{Converted, yaml};
use crate::client::group::Protocol;
use crate::properties::{self, Property};
use crate::toml_file::Problem;
use yaml::Entry;

/// The Java client's defaults, used for settings that the driver omits.
const LINGER_MS: f64 = 0.0;
const BATCH_BYTES: u32 = 16_384;
const IN_FLIGHT: u32 = 5;

/// Client settings that do not affect the load, and are ignored without a message.
const SILENT: &[&str] =
    &["key.serializer", "value.serializer", "key.deserializer", "value.deserializer", "client.id"];

pub(super) fn apply(path: &str, text: &str, converted: &mut Converted) -> Result<(), Problem> {
    let entries = yaml::parse(path, text)?;
    let mut file = File { path, converted };
    file.set_java_defaults();
    for entry in &entries {
        file.entry(entry)?;
    }
    file.resolve_idempotence();
    Ok(())
}

struct File<'a> {
    path: &'a str,
    converted: &'a mut Converted,
}

impl File<'_> {
    fn set_java_defaults(&mut self) {
        let produce = &mut self.converted.workload.produce;
        (produce.linger_ms, produce.batch_bytes, produce.in_flight) = (LINGER_MS, BATCH_BYTES, IN_FLIGHT);
        produce.idempotent = true;
    }

    fn entry(&mut self, entry: &Entry) -> Result<(), Problem> {
        match entry.key.as_str() {
            "name" | "reset" => {}
            "driverClass" => {
                if !entry.value.to_ascii_lowercase().contains("kafka") {
                    return Err(self.problem(entry, format!("`{}` is not a Kafka driver", entry.value)));
                }
            }
            "replicationFactor" => {
                self.converted.workload.topics.replication_factor = self.read(entry, "", &entry.value)?;
            }
            "topicConfig" => {
                let config = &mut self.converted.workload.topics.config;
                config.extend(properties::parse(&entry.value).into_iter().map(|it| (it.key, it.value)));
            }
            "commonConfig" | "producerConfig" | "consumerConfig" => {
                for property in properties::parse(&entry.value) {
                    self.client_setting(entry, &property)?;
                }
            }
            other => self.converted.notes.push(format!("the driver's `{other}` is ignored")),
        }
        Ok(())
    }

    fn client_setting(&mut self, entry: &Entry, property: &Property) -> Result<(), Problem> {
        let (key, value) = (property.key.as_str(), property.value.as_str());
        // A folded block (`>`) joins all settings into the value of the first.
        let has_more = value.split_once(' ').is_some_and(|(_, rest)| rest.contains('='));
        if has_more && !entry.value.contains('\n') && !key.starts_with("sasl.") {
            return Err(self.problem(entry, format!("`{}` needs one setting per line, after `|`", entry.key)));
        }
        let is_producer = entry.key != "consumerConfig";
        let is_consumer = entry.key != "producerConfig";
        match key {
            "acks" if is_producer => {
                let acks = if value == "all" { -1 } else { self.read(entry, key, value)? };
                self.converted.workload.produce.acks = acks;
            }
            "linger.ms" if is_producer => {
                self.converted.workload.produce.linger_ms = self.read(entry, key, value)?;
            }
            "batch.size" if is_producer => {
                let bytes: u32 = self.read(entry, key, value)?;
                // Kafka: a batch size of 0 turns batching off.
                self.converted.workload.produce.batch_bytes = bytes.max(1);
            }
            "compression.type" if is_producer => value.clone_into(&mut self.converted.workload.produce.codec),
            "max.in.flight.requests.per.connection" if is_producer => {
                self.converted.workload.produce.in_flight = self.read(entry, key, value)?;
            }
            "enable.idempotence" if is_producer => {
                self.converted.workload.produce.idempotent = self.read(entry, key, value)?;
            }
            "fetch.min.bytes" if is_consumer => {
                self.converted.workload.consume.min_bytes = self.read(entry, key, value)?;
            }
            "fetch.max.wait.ms" if is_consumer => {
                self.converted.workload.consume.max_wait_ms = self.read(entry, key, value)?;
            }
            "group.protocol" if is_consumer && value.eq_ignore_ascii_case("consumer") => {
                let consume = &mut self.converted.workload.consume;
                consume.groups =
                    if consume.group.is_some() { consume.groups } else { consume.consumers.max(1) };
                consume.group = (consume.consumers > 0).then_some(Protocol::Consumer);
            }
            "security.protocol" => {
                self.converted.notes.push("pass the TLS and SASL settings with --command-config".into())
            }
            "bootstrap.servers" => {
                self.converted.notes.push(format!("bootstrap.servers {value}: pass it with --bootstrap"));
            }
            _ if SILENT.contains(&key) => {}
            _ => {
                let name = property.printable_key().map(|key| format!("`{key}`"));
                let name = name.unwrap_or_else(|| format!("line {}", entry.line + property.line));
                self.converted.notes.push(format!("{}: {name} is ignored", entry.key));
            }
        }
        Ok(())
    }

    /// Kafka: idempotence is enabled by default, but is disabled if `acks` or the in-flight limit conflict
    /// with it.
    fn resolve_idempotence(&mut self) {
        let produce = &mut self.converted.workload.produce;
        produce.idempotent &= produce.acks == -1 && produce.in_flight <= IN_FLIGHT;
    }

    fn read<N: FromStr>(&self, entry: &Entry, key: &str, value: &str) -> Result<N, Problem> {
        let name = if key.is_empty() { entry.key.as_str() } else { key };
        value.parse().map_err(|_| self.problem(entry, format!("`{name}`: invalid value `{value}`")))
    }

    fn problem(&self, entry: &Entry, message: String) -> Problem {
        Problem { path: self.path.to_owned(), line: entry.line, column: 1, message }
    }
}
