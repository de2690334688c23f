//! The body that creates a consumer instance. Clients send numbers and booleans also as text.

use std::time::Duration;

use client::admin::Isolation;
use client::consumer::Reset;
use rustix::rand::{GetRandomFlags, getrandom};
use serde::Deserialize;

use super::format::RecordFormat;
use crate::rest::error::RestError;
use crate::rest::media::{EmbeddedFormat, lenient};

/// The longest wait for records. Load balancers commonly give up after a minute.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
const WAIT_DEFAULT: Duration = Duration::from_secs(1);
const IDLE_MS_DEFAULT: u64 = 300_000;
const IDLE_MS_MAX: u64 = 3_600_000;
const SESSION_TIMEOUT_MS: i32 = 30_000;
const NAME_BYTES_MAX: usize = 255;
const INVALID_CONSUMER_CONFIG: u32 = 42204;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Options {
    name: Option<String>,
    /// The older spelling of `name`.
    id: Option<String>,
    format: Option<String>,
    #[serde(rename = "key.format")]
    key_format: Option<String>,
    #[serde(rename = "include.headers", deserialize_with = "lenient")]
    has_headers: Option<bool>,
    #[serde(rename = "include.timestamp", deserialize_with = "lenient")]
    has_timestamp: Option<bool>,
    #[serde(rename = "auto.offset.reset", alias = "autoOffsetReset")]
    reset: Option<String>,
    #[serde(rename = "auto.commit.enable", alias = "enable.auto.commit", alias = "autoCommitEnable")]
    #[serde(deserialize_with = "lenient")]
    auto_commits: Option<bool>,
    #[serde(rename = "isolation.level")]
    isolation: Option<String>,
    #[serde(rename = "fetch.min.bytes", deserialize_with = "lenient")]
    bytes_min: Option<i64>,
    #[serde(rename = "consumer.request.timeout.ms", deserialize_with = "lenient")]
    wait_ms: Option<u64>,
    #[serde(rename = "consumer.instance.timeout.ms", deserialize_with = "lenient")]
    idle_ms: Option<u64>,
    #[serde(rename = "session.timeout.ms", deserialize_with = "lenient")]
    session_timeout_ms: Option<i32>,
}

#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) format: RecordFormat,
    pub(super) reset: Reset,
    pub(super) auto_commits: bool,
    pub(super) isolation: Isolation,
    pub(super) bytes_min: usize,
    pub(super) idle_timeout: Duration,
    pub(super) session_timeout_ms: i32,
    wait: Option<Duration>,
}

impl Options {
    /// The chosen name, or a random one.
    pub(super) fn name(&self) -> Result<String, RestError> {
        match self.id.as_deref().or(self.name.as_deref()) {
            // Clients remove dot segments from a URL.
            Some(name) if name.len() > NAME_BYTES_MAX || matches!(name, "" | "." | "..") => {
                Err(invalid("name", &format!("a path segment of at most {NAME_BYTES_MAX} bytes")))
            }
            Some(name) => Ok(name.to_owned()),
            None => {
                let mut bytes = [0; 16];
                getrandom(&mut bytes, GetRandomFlags::empty())
                    .expect("getrandom does not fail once Linux has booted");
                Ok(format!("rest-consumer-{:032x}", u128::from_be_bytes(bytes)))
            }
        }
    }

    pub(super) fn settings(&self) -> Result<Settings, RestError> {
        let value = parse_format("format", self.format.as_deref())?.unwrap_or(EmbeddedFormat::Binary);
        let format = RecordFormat {
            key: parse_format("key.format", self.key_format.as_deref())?.unwrap_or(value),
            value,
            has_headers: self.has_headers == Some(true),
            has_timestamp: self.has_timestamp == Some(true),
        };
        let reset = match self.reset.as_deref().map(str::to_lowercase).as_deref() {
            Some("earliest" | "smallest") => Reset::Earliest,
            Some("latest" | "largest") | None => Reset::Latest,
            Some("none") => Reset::Never,
            Some(_) => return Err(invalid("auto.offset.reset", "earliest, latest or none")),
        };
        let idle_ms = self.idle_ms.unwrap_or(IDLE_MS_DEFAULT);
        if !(1..=IDLE_MS_MAX).contains(&idle_ms) {
            return Err(invalid("consumer.instance.timeout.ms", &format!("from 1 to {IDLE_MS_MAX}")));
        }
        Ok(Settings {
            format,
            reset,
            auto_commits: self.auto_commits != Some(false),
            isolation: parse_isolation(self.isolation.as_deref())?.unwrap_or(Isolation::ReadUncommitted),
            bytes_min: self.bytes_min.and_then(|it| it.try_into().ok()).unwrap_or(0),
            idle_timeout: Duration::from_millis(idle_ms),
            session_timeout_ms: self.session_timeout_ms.unwrap_or(SESSION_TIMEOUT_MS),
            wait: self.wait_ms.map(Duration::from_millis),
        })
    }
}

impl Settings {
    /// How long a poll with this `timeout` parameter waits for records.
    pub(super) fn wait(&self, timeout_ms: Option<i64>) -> Duration {
        let requested = timeout_ms.and_then(|it| it.try_into().ok()).map(Duration::from_millis);
        requested.into_iter().chain(self.wait).min().unwrap_or(WAIT_DEFAULT).min(WAIT_MAX)
    }
}

pub(super) fn parse_format(option: &str, name: Option<&str>) -> Result<Option<EmbeddedFormat>, RestError> {
    let unknown = || invalid(option, "binary, json, string, avro, protobuf or jsonschema");
    name.map(|name| EmbeddedFormat::of_name(name).ok_or_else(unknown)).transpose()
}

pub(super) fn parse_isolation(name: Option<&str>) -> Result<Option<Isolation>, RestError> {
    match name.map(str::to_lowercase).as_deref() {
        None => Ok(None),
        Some("read_committed") => Ok(Some(Isolation::ReadCommitted)),
        Some("read_uncommitted") => Ok(Some(Isolation::ReadUncommitted)),
        Some(_) => Err(invalid("isolation.level", "read_committed or read_uncommitted")),
    }
}

fn invalid(option: &str, expected: &str) -> RestError {
    RestError::new(INVALID_CONSUMER_CONFIG, format!("`{option}` must be {expected}"))
}
