//! Validates that a workload can be run and gives meaningful results.

use std::collections::BTreeSet;

use super::{Arrivals, Burst, KEYS_MAX, Keys, Workload};
use crate::payload::HEAD_BYTES;
use crate::variant::name_of;

/// An invalid value in a workload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", .keys.join("."))]
pub(crate) struct Violation {
    /// The path of TOML keys to the value.
    pub(crate) keys: &'static [&'static str],
    pub(crate) message: String,
}

/// A value must hold its producer, sequence number, scheduled send time and checksum.
pub(crate) const VALUE_BYTES_MIN: u32 = HEAD_BYTES as u32;
const VALUE_BYTES_MAX: u32 = 256 << 20;
const CODECS: &[&str] = &["none", "gzip", "snappy", "lz4", "zstd"];
/// 30 days, a sanity limit.
const DURATION_S_MAX: f64 = 30.0 * 24.0 * 3600.0;
const PARTITIONS_MAX: u64 = 1_000_000;
pub(crate) const CLIENTS_MAX: u32 = 100_000;
/// Brokers keep the sequence numbers of only this many batches per producer.
const IDEMPOTENT_IN_FLIGHT_MAX: u32 = 5;

impl Workload {
    /// Returns all violations. Call it again after applying command-line overrides.
    pub(crate) fn check(&self) -> Vec<Violation> {
        let mut violations = Violations(Vec::new());
        self.check_times(&mut violations);
        self.check_topics(&mut violations);
        self.check_records(&mut violations);
        if self.produce.producers == 0 {
            self.check_consumers_alone(&mut violations);
        } else {
            self.check_arrivals(&mut violations);
            self.check_produce(&mut violations);
        }
        self.check_consume(&mut violations);
        violations.0
    }

    fn check_times(&self, violations: &mut Violations) {
        violations.require(!self.name.trim().is_empty(), &["name"], || "the name must not be empty".into());
        let is_duration = self.duration_s >= 1.0 && self.duration_s <= DURATION_S_MAX;
        violations.require(is_duration, &["duration_s"], || {
            format!("{} s: the duration must be 1 second to 30 days", self.duration_s)
        });
        let is_warm_up = self.warm_up_s >= 0.0 && self.warm_up_s <= DURATION_S_MAX;
        violations.require(is_warm_up, &["warm_up_s"], || {
            format!("{} s: the warm-up must be 0 seconds to 30 days", self.warm_up_s)
        });
    }

    fn check_topics(&self, violations: &mut Violations) {
        let topics = &self.topics;
        violations
            .require(topics.count >= 1, &["topics", "count"], || "at least one topic is required".into());
        violations.require(topics.partitions >= 1, &["topics", "partitions"], || {
            "a topic needs at least one partition".into()
        });
        let all = u64::from(topics.count) * u64::from(topics.partitions);
        violations.require(all <= PARTITIONS_MAX, &["topics", "partitions"], || {
            format!("{all} partitions over all topics; the maximum is {PARTITIONS_MAX}")
        });
        let names: BTreeSet<&String> = topics.existing.iter().filter(|name| !name.is_empty()).collect();
        violations.require(names.len() == topics.existing.len(), &["topics", "existing"], || {
            "a topic name is empty or repeated".into()
        });
        violations.require(names.is_empty() || topics.config.is_empty(), &["topics", "config"], || {
            "existing topics are never altered; remove `config`".into()
        });
        let is_factor = topics.replication_factor >= 1 || topics.replication_factor == -1;
        violations.require(is_factor, &["topics", "replication_factor"], || {
            format!(
                "replication factor {}: must be at least 1, or -1 for the broker's default",
                topics.replication_factor
            )
        });
    }

    fn check_records(&self, violations: &mut Violations) {
        let records = &self.records;
        violations.require(records.bytes >= VALUE_BYTES_MIN, &["records", "bytes"], || {
            format!(
                "{} bytes is too small: a value needs {VALUE_BYTES_MIN} bytes for its sequence number, \
                 timestamp and checksum",
                records.bytes
            )
        });
        violations.require(records.bytes <= VALUE_BYTES_MAX, &["records", "bytes"], || {
            format!("{} bytes exceeds the maximum of {VALUE_BYTES_MAX}", records.bytes)
        });
        violations.require((0.0..=1.0).contains(&records.randomness), &["records", "randomness"], || {
            format!("{}: must be from 0 (fully compressible) to 1 (incompressible)", records.randomness)
        });
        if let Keys::Uniform { count } | Keys::Zipf { count, .. } = records.keys {
            violations.require((1..=KEYS_MAX).contains(&count), &["records", "keys", "count"], || {
                format!("{count} keys: must be 1 to {KEYS_MAX}")
            });
        }
        if let Keys::Zipf { exponent, .. } = records.keys {
            let is_exponent = exponent > 0.0 && exponent <= 10.0;
            violations.require(is_exponent, &["records", "keys", "exponent"], || {
                format!("exponent {exponent}: must be greater than 0 and at most 10; 1 is typical")
            });
        }
    }

    fn check_consumers_alone(&self, violations: &mut Violations) {
        let reads = self.consume.consumers > 0 && !self.topics.existing.is_empty();
        violations.require(reads, &["produce", "producers"], || {
            "nothing to measure: add producers in [produce], or consumers of `topics.existing`".into()
        });
        let writes: [(bool, &'static [&'static str]); 3] = [
            (self.produce.rate.is_some(), &["produce", "rate"]),
            (self.topics.prime, &["topics", "prime"]),
            (self.consume.backlog_records > 0, &["consume", "backlog_records"]),
        ];
        for (is_set, keys) in writes {
            violations.require(!is_set, keys, || "this requires at least one producer".into());
        }
    }

    fn check_arrivals(&self, violations: &mut Violations) {
        let produce = &self.produce;
        let has_schedule = matches!(produce.arrivals, Arrivals::Fixed | Arrivals::Poisson);
        let name = name_of(produce.arrivals);
        match produce.rate {
            None => violations.require(!has_schedule, &["produce", "rate"], || {
                format!("arrivals = \"{name}\" requires `rate`, in records per second")
            }),
            Some(rate) if has_schedule => {
                violations.require(rate > 0.0 && rate <= 1e9, &["produce", "rate"], || {
                    format!("{rate} records per second: must be greater than 0 and at most 1e9")
                });
            }
            Some(_) => violations.require(false, &["produce", "rate"], || {
                format!("arrivals = \"{name}\" has no rate; remove `rate`, or use \"fixed\" or \"poisson\"")
            }),
        }
        if let Some(Burst { every_s, lasts_s }) = produce.burst {
            violations.require(has_schedule, &["produce", "burst"], || {
                format!("arrivals = \"{name}\" does not support bursts; use \"fixed\" or \"poisson\"")
            });
            let is_burst = lasts_s > 0.0 && lasts_s <= every_s && every_s <= DURATION_S_MAX;
            violations.require(is_burst, &["produce", "burst", "lasts_s"], || {
                format!(
                    "a burst of {lasts_s} s every {every_s} s: must be longer than 0 s and no longer \
                     than its period"
                )
            });
        }
    }

    fn check_produce(&self, violations: &mut Violations) {
        let produce = &self.produce;
        violations.require(produce.producers <= CLIENTS_MAX, &["produce", "producers"], || {
            format!("{} producers: the maximum is {CLIENTS_MAX}", produce.producers)
        });
        violations.require(matches!(produce.acks, -1 | 1), &["produce", "acks"], || match produce.acks {
            0 => "acks = 0 is not supported: without acknowledgements there is nothing to measure".into(),
            other => format!("acks = {other}: must be -1 (all) or 1"),
        });
        violations.require(CODECS.contains(&produce.codec.as_str()), &["produce", "codec"], || {
            let suggestion = crate::toml_file::did_you_mean(&produce.codec, CODECS.iter().copied());
            format!("unknown codec `{}`{suggestion} ({})", produce.codec, CODECS.join(", "))
        });
        let is_linger = (0.0..=60_000.0).contains(&produce.linger_ms);
        violations.require(is_linger, &["produce", "linger_ms"], || {
            format!("{} ms: must be 0 to 60000", produce.linger_ms)
        });
        violations.require(produce.batch_bytes >= 1, &["produce", "batch_bytes"], || {
            "batch_bytes must be at least 1".into()
        });
        violations.require(produce.in_flight >= 1, &["produce", "in_flight"], || {
            "in_flight must be at least 1".into()
        });
        if produce.idempotent {
            violations.require(produce.acks == -1, &["produce", "acks"], || {
                "an idempotent producer requires acks = -1 (all)".into()
            });
            violations.require(
                produce.in_flight <= IDEMPOTENT_IN_FLIGHT_MAX,
                &["produce", "in_flight"],
                || {
                    format!(
                        "{} in flight: an idempotent producer allows at most {IDEMPOTENT_IN_FLIGHT_MAX}",
                        produce.in_flight
                    )
                },
            );
        }
    }

    fn check_consume(&self, violations: &mut Violations) {
        let consume = &self.consume;
        violations.require(consume.consumers <= CLIENTS_MAX, &["consume", "consumers"], || {
            format!("{} consumers: the maximum is {CLIENTS_MAX}", consume.consumers)
        });
        let is_groups =
            consume.groups >= 1 && (consume.group.is_none() || consume.groups <= consume.consumers);
        violations.require(is_groups, &["consume", "groups"], || {
            format!("{} groups: must be at least 1 and at most the number of consumers", consume.groups)
        });
        let is_interval = (1.0..=3_600_000.0).contains(&consume.commit_interval_ms);
        violations.require(is_interval, &["consume", "commit_interval_ms"], || {
            format!("{} ms: must be 1 to 3600000", consume.commit_interval_ms)
        });
        violations.require(consume.min_bytes >= 0, &["consume", "min_bytes"], || {
            format!("{} bytes: must not be negative", consume.min_bytes)
        });
        violations.require(consume.max_wait_ms >= 0, &["consume", "max_wait_ms"], || {
            format!("{} ms: must not be negative", consume.max_wait_ms)
        });
        let reads_it = consume.consumers > 0 && consume.from == super::StartPosition::Beginning;
        violations.require(consume.backlog_records == 0 || reads_it, &["consume", "backlog_records"], || {
            "a backlog requires from = \"beginning\" and at least one consumer".into()
        });
        violations.require(!consume.cold || consume.backlog_records > 0, &["consume", "cold"], || {
            "cold = true requires a backlog; set backlog_records".into()
        });
    }
}

struct Violations(Vec<Violation>);

impl Violations {
    fn require(&mut self, condition: bool, keys: &'static [&'static str], message: impl FnOnce() -> String) {
        if !condition {
            self.0.push(Violation { keys, message: message() });
        }
    }
}
