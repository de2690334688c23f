//! What a result states about the broker under test.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::client::build_profile;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TargetFacts {
    pub(crate) name: String,
    pub(crate) bootstrap: String,
    pub(crate) version: Option<String>,
    /// The Cargo profile of a Millstream binary, if the binary reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) build_profile: Option<String>,
    /// `every-ack`, `os`, `mixed`, or unknown.
    pub(crate) fsync: Option<String>,
    /// The user stated no policy, so `fsync` is only what the brokers' settings showed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_fsync_unstated: bool,
    /// The security protocol and SASL mechanism; `None` for plaintext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) security: Option<String>,
    pub(crate) pid: Option<u32>,
    /// The time from the start of the broker's process to its first response.
    pub(crate) start_up_us: Option<u64>,
    /// The broker's resource limits.
    #[serde(default)]
    pub(crate) limits: Vec<Limit>,
    /// Whether throughput and CPU time per record had stopped changing when the broker's warm-up ended; `None`
    /// if that was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settled: Option<bool>,
}

impl TargetFacts {
    /// Overrides the broker's fsync policy if these topic settings turn it off, or on. Millstream, which alone
    /// has a build profile, cannot be made to fsync by a topic.
    pub(crate) fn with_topic_config(mut self, config: &BTreeMap<String, String>) -> Self {
        if config.get("write.caching").is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            self.fsync = Some("os".to_owned());
        } else if self.build_profile.is_none() && config.get("flush.messages").is_some_and(|it| it == "1") {
            self.fsync = Some("every-ack".to_owned());
        }
        self
    }

    /// [`Self::observe_fsync`] for topics with these settings. What they only imply yields to the observation.
    pub(crate) fn observe_topics(
        &mut self,
        config: &BTreeMap<String, String>,
        observed: Option<&str>,
    ) -> Result<(), String> {
        let implied = self.clone().with_topic_config(config).fsync;
        if observed.is_none() || observed == implied.as_deref() {
            self.fsync = implied;
        }
        self.observe_fsync(observed)
    }

    /// Adopts the policy that the brokers' settings show, if they do. Fails if another was stated.
    pub(crate) fn observe_fsync(&mut self, observed: Option<&str>) -> Result<(), String> {
        let Some(observed) = observed else { return Ok(()) };
        if let Some(stated) = self.known_fsync().filter(|it| *it != observed) {
            return Err(format!(
                "{}: fsync is stated as {stated}, but the brokers' settings make it {observed}; change either",
                self.name()
            ));
        }
        self.is_fsync_unstated |= self.known_fsync().is_none();
        self.fsync = Some(observed.to_owned());
        Ok(())
    }

    /// Brokers with different policies may be compared, but only by a user who stated both.
    pub(crate) fn has_unintended_difference(&self, other: &Self) -> bool {
        let differs = self.known_fsync().zip(other.known_fsync()).is_some_and(|(own, other)| own != other);
        differs && (self.is_fsync_unstated || other.is_fsync_unstated)
    }

    fn known_fsync(&self) -> Option<&str> {
        self.fsync.as_deref().filter(|it| *it != "unknown")
    }

    /// The version, durability and limits with which the target was measured.
    pub(crate) fn conditions(&self) -> String {
        let version = self.version.as_deref().unwrap_or("of unknown version");
        let fsync = match self.fsync.as_deref() {
            Some("every-ack") => "fsyncs before it acknowledges",
            Some("os") => "acknowledges without an fsync",
            _ => "fsync policy unknown",
        };
        let mut text = format!("{} {version}: {fsync}", self.name);
        text.extend(self.security.iter().map(|it| format!("; {it}")));
        for limit in &self.limits {
            let how = limit.applied.as_deref().unwrap_or("NOT enforced: unsupported on this host");
            text += &format!("; {} {} ({how})", limit.of, limit.requested);
        }
        if let Some(warning) = self.build_warning() {
            text += &format!("; WARNING: {warning}");
        }
        text
    }

    /// The name, version, fsync policy and security, which distinguish targets of the same name.
    pub(crate) fn title(&self) -> String {
        let version = self.version.as_deref().map(|it| format!(" {it}")).unwrap_or_default();
        let fsync = self.fsync.as_deref().unwrap_or("unknown");
        let build = self.slow_profile().map(|it| format!(" ({it} build, not dist)")).unwrap_or_default();
        let security = self.security.as_deref().map(|it| format!(", {it}")).unwrap_or_default();
        format!("{}{version}{build}, fsync: {fsync}{security}", self.name())
    }

    /// A warning if the broker was not built with the `dist` profile, which published figures use.
    pub(crate) fn build_warning(&self) -> Option<String> {
        let (name, profile) = (self.name(), self.slow_profile()?);
        let effect =
            if profile == build_profile::UNOPTIMIZED { ", UNOPTIMIZED and several times slower" } else { "" };
        Some(format!(
            "{name} is a {profile} build{effect}; for representative figures, use cargo build --profile dist"
        ))
    }

    fn slow_profile(&self) -> Option<&str> {
        self.build_profile.as_deref().filter(|profile| *profile != "dist")
    }

    /// The target's name, or its address if it has none.
    pub(crate) fn name(&self) -> &str {
        if self.name.is_empty() { &self.bootstrap } else { &self.name }
    }
}

/// A requested resource limit, and how it was enforced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limit {
    /// `cpus`, `memory`, `open-files`.
    pub(crate) of: String,
    #[serde(rename = "asked")]
    pub(crate) requested: String,
    /// The enforcement mechanism; `None` if the limit is not enforced.
    pub(crate) applied: Option<String>,
}
