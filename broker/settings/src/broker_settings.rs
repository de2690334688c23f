//! The table of all broker settings of Apache Kafka 4.4, and how Millstream supports each.
//!
//! Types, defaults, bounds and update modes are Kafka's. Each setting's [`SupportLevel`] states what it does
//! here: a setting without effect is either accepted, with a documented reason, or rejected.

pub(crate) mod groups;
pub(crate) mod log;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod operation;
pub(crate) mod remote;
pub(crate) mod replication;
pub(crate) mod security;
pub(crate) mod topics;
pub(crate) mod transactions;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use self::UpdateMode::{ClusterWide, PerBroker, ReadOnly};
use crate::live_settings::LIVE_SETTINGS;
use crate::setting::Default::{self, Null, Required, Text};
use crate::setting::Importance::{self, High, Low, Medium};
use crate::setting::Kind::{self, Boolean, Class, Double, Int, List, Long, Password, Short, String};
use crate::setting::SupportLevel::{self, Accepted, Honoured, NotYet};
use crate::setting::Validator::{
    self, Any, AtLeast, Between, Elements, ElementsOneOf, GzipLevel, NonEmptyString, OneOf, OneOfAnyCase,
    UpTo,
};
use crate::setting::{Setting, Value};
use crate::table::{Key, table};
use crate::topic_settings::TOPIC_SETTINGS;

/// One broker setting.
#[derive(Clone, Copy, Debug)]
pub struct BrokerSetting {
    pub setting: Setting,
    pub update: UpdateMode,
    /// Kafka: an internal setting for tests and tuning, which is never shown.
    pub is_internal: bool,
}

/// The dynamic update mode of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// Cannot be changed at runtime.
    ReadOnly,
    /// Can be changed for a single broker.
    PerBroker,
    /// Can be changed for a single broker, or as a cluster-wide default.
    ClusterWide,
}

impl UpdateMode {
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read-only",
            Self::PerBroker => "per-broker",
            Self::ClusterWide => "cluster-wide",
        }
    }
}

/// The settings by area, with each area's title.
pub const AREAS: &[(&str, &[BrokerSetting])] = &[
    ("Node, controller and metadata log", node::SETTINGS),
    ("Listeners, connections and requests", network::SETTINGS),
    ("Topic creation and deletion", topics::SETTINGS),
    ("Logs", log::SETTINGS),
    ("Replication", replication::SETTINGS),
    ("Groups", groups::SETTINGS),
    ("Transactions", transactions::SETTINGS),
    ("Tiered storage", remote::SETTINGS),
    ("Security", security::SETTINGS),
    ("Metrics and configuration", operation::SETTINGS),
];

/// Returns the settings of all areas.
pub fn all() -> impl Iterator<Item = &'static BrokerSetting> {
    AREAS.iter().flat_map(|(_, settings)| settings.iter())
}

pub fn find(name: &str) -> Option<&'static BrokerSetting> {
    static BY_NAME: LazyLock<BTreeMap<&str, &BrokerSetting>> =
        LazyLock::new(|| all().map(|row| (row.setting.name, row)).collect());
    BY_NAME.get(name).copied()
}

impl BrokerSetting {
    /// Returns the names under which DescribeConfigs looks for a value, highest precedence first. Kafka:
    /// settings for the same duration in different units are synonyms.
    pub fn synonyms(&'static self) -> &'static [&'static str] {
        match self.setting.name {
            "log.roll.ms" | "log.roll.hours" => &["log.roll.ms", "log.roll.hours"],
            "log.roll.jitter.ms" | "log.roll.jitter.hours" => {
                &["log.roll.jitter.ms", "log.roll.jitter.hours"]
            }
            "log.flush.interval.ms" => &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
            "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" => {
                &["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
            }
            _ => std::slice::from_ref(&self.setting.name),
        }
    }

    /// Returns the topic setting that takes its default from this setting.
    pub fn topic_setting(&self) -> Option<&'static str> {
        let inherits = |synonyms: &[crate::topic_settings::Synonym]| {
            synonyms.iter().any(|synonym| synonym.name == self.setting.name)
        };
        TOPIC_SETTINGS.iter().find(|topic| inherits(topic.synonyms)).map(|topic| topic.setting.name)
    }

    /// Whether a valid value must be rejected because the setting is not supported yet.
    pub fn is_unsupported_value(&self, value: &Value) -> bool {
        let is_empty = matches!(value, Value::Text(text) if text.is_empty());
        let is_unset = self.setting.default == Null && is_empty;
        self.setting.standing == NotYet
            && !is_unset
            && self.setting.default_value().as_ref() != Some(value)
            && SINGLE_NODE.iter().all(|(name, text)| {
                *name != self.setting.name || self.setting.parse(text).as_ref() != Ok(value)
            })
    }
}

/// The defaults that replace Kafka's on a standalone node, which cannot have three replicas and has only one
/// possible role.
pub const SINGLE_NODE: &[(&str, &str)] = &[
    ("node.id", "1"),
    ("process.roles", "broker,controller"),
    ("controller.listener.names", "CONTROLLER"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];

/// Settings that Kafka passes to its authorizer. DescribeConfigs shows that they are set, but not their
/// values.
pub const AUTHORIZER_SETTINGS: &[&str] = &["super.users", "allow.everyone.if.no.acl.found"];

// Reasons why a setting is accepted but has no effect.
const NO_LINGER: &str = "the active controller writes each decision at once";
const CONTROLLERS_FIRST: &str =
    "controller listeners always open first, and the others once the broker is ready";
const PER_SECOND_THROTTLE: &str = "replication throttles are enforced per second";
const PER_REQUEST_TIMEOUT: &str = "each request to another node has its own timeout";
const CORES: &str = "the broker runs one thread per core and has no thread pools or request queue";
const KERNEL: &str = "the kernel sizes socket buffers";
const NO_PURGATORY: &str = "delayed operations are not kept in a purgatory";
const FORMATS: &str = "PEM, PKCS12 and JKS are detected from the content";
const RUSTLS: &str = "TLS is not implemented with Java";
const JMX: &str = "all metrics are always served over HTTP";
const CATALOGUE: &str = "these offsets are checkpointed in Millstream's own catalogue of logs";
const DIRECT: &str = "the storage layer chooses its own read sizes";
const ASSIGNED_INLINE: &str =
    "assignments are computed on the coordinator's core, too quickly to need another thread";
const KERBEROS: &str = "the broker needs only its keytab, not a ticket";
const SCOPES: &str = "only a token's subject is used, not its scope";
const RENEWED: &str = "this node authenticates to others with a password, which does not expire";
const LAZY: &str = "an expired producer is detected when it is next accessed";

#[allow(clippy::too_many_arguments, reason = "the columns of a table")]
const fn row(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    importance: Importance,
    update: UpdateMode,
    standing: SupportLevel,
    doc: &'static str,
) -> BrokerSetting {
    let setting = Setting { name, kind, default, valid, importance, standing, doc };
    BrokerSetting { setting, update, is_internal: false }
}

#[allow(clippy::too_many_arguments, reason = "the columns of a table")]
const fn internal(
    name: &'static str,
    kind: Kind,
    default: Default,
    valid: Validator,
    importance: Importance,
    update: UpdateMode,
    standing: SupportLevel,
    doc: &'static str,
) -> BrokerSetting {
    let row = row(name, kind, default, valid, importance, update, standing, doc);
    BrokerSetting { is_internal: true, ..row }
}

/// Returns the row of a dynamic setting that is not the default of a topic setting.
const fn live(name: &str) -> BrokerSetting {
    let mut at = 0;
    while at < LIVE_SETTINGS.len() {
        if str_eq(LIVE_SETTINGS[at].name, name) {
            return BrokerSetting { setting: LIVE_SETTINGS[at], update: ClusterWide, is_internal: false };
        }
        at += 1;
    }
    panic!("there is no dynamic setting of that name")
}

/// Returns the support level of the topic setting that takes its default from the broker setting `name`.
const fn as_topic(name: &str) -> SupportLevel {
    let mut at = 0;
    while at < TOPIC_SETTINGS.len() {
        let synonyms = TOPIC_SETTINGS[at].synonyms;
        let mut synonym = 0;
        while synonym < synonyms.len() {
            if str_eq(synonyms[synonym].name, name) {
                return TOPIC_SETTINGS[at].setting.standing;
            }
            synonym += 1;
        }
        at += 1;
    }
    panic!("no topic setting takes its default from this setting")
}

const fn str_eq(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    if a.len() != b.len() {
        return false;
    }
    let mut at = 0;
    while at < a.len() {
        if a[at] != b[at] {
            return false;
        }
        at += 1;
    }
    true
}
