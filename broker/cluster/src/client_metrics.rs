//! Client metrics subscriptions (KIP-714): which metrics clients must push.
//!
//! Each CLIENT_METRICS config resource is a subscription: which metrics, how often, and from which clients. A
//! client pushes the union of all subscriptions that match it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use protocol::crc32c::crc32c;
use protocol::ids::Uuid;
pub use settings::client_metrics::{CLIENT_METRICS_SETTINGS, find};
use settings::client_metrics::{INTERVAL_MS, MATCH, METRICS};
use settings::setting::{InvalidValue, Value};

use crate::groups::subscription::TopicPattern as Pattern;
use crate::metadata::Overrides;

/// The valid push intervals.
pub(crate) const INTERVALS_MS: RangeInclusive<i32> = 100..=3_600_000;
/// A client without a subscription checks for one at this interval.
const INTERVAL_MS_DEFAULT: i32 = 300_000;
const ALL_METRICS: &str = "*";

/// One CLIENT_METRICS config resource.
#[derive(Clone, Debug)]
pub struct Subscription {
    metrics: Vec<String>,
    interval_ms: i32,
    /// Keyed by the attribute's index in [`ATTRIBUTES`].
    patterns: BTreeMap<usize, Pattern>,
}

/// The attributes of a client that subscriptions can match.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub instance_id: Uuid,
    pub id: String,
    pub software_name: String,
    pub software_version: String,
    pub source_address: String,
    pub source_port: u16,
}

/// Extracts one attribute of a client.
type Attribute = fn(&Client) -> String;

/// The attribute names that `match` accepts.
const ATTRIBUTES: [(&str, Attribute); 6] = [
    ("client_instance_id", |client| client.instance_id.to_string()),
    ("client_id", |client| client.id.clone()),
    ("client_software_name", |client| client.software_name.clone()),
    ("client_software_version", |client| client.software_version.clone()),
    ("client_source_address", |client| client.source_address.clone()),
    ("client_source_port", |client| client.source_port.to_string()),
];

/// The combined subscription of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSubscription {
    /// Changes whenever the metrics or the interval change.
    pub subscription_id: i32,
    /// Metric name prefixes, or `*` for all metrics.
    pub metrics: Vec<String>,
    pub interval_ms: i32,
}

impl Subscription {
    /// Parses a resource's settings. The interval's range is not checked.
    pub fn of(set: &Overrides) -> Result<Self, InvalidValue> {
        let mut patterns = BTreeMap::new();
        for text in list(&value(set, MATCH)?) {
            // Kafka: if an attribute has two patterns, the last one wins.
            let (attribute, pattern) = pattern(text)
                .ok_or_else(|| InvalidValue(format!("Illegal client matching pattern: {text}")))?;
            patterns.insert(attribute, pattern);
        }
        Ok(Self { metrics: list(&value(set, METRICS)?).to_vec(), interval_ms: interval_ms(set)?, patterns })
    }

    fn matches(&self, client: &Client) -> bool {
        self.patterns.iter().all(|(at, pattern)| pattern.matches(&ATTRIBUTES[*at].1(client)))
    }
}

/// The configured push interval, which may be outside [`INTERVALS_MS`].
pub(crate) fn interval_ms(set: &Overrides) -> Result<i32, InvalidValue> {
    let interval_ms = value(set, INTERVAL_MS)?.as_i64().expect("interval.ms is an integer");
    Ok(i32::try_from(interval_ms).expect("interval.ms has type int"))
}

fn value(set: &Overrides, name: &str) -> Result<Value, InvalidValue> {
    let setting = find(name).expect("the setting is in CLIENT_METRICS_SETTINGS");
    let text = set.get(name).or_else(|| setting.default_text());
    setting.parse(text.expect("every client metrics setting has a default"))
}

fn list(value: &Value) -> &[String] {
    value.as_list().expect("the setting is a list")
}

/// Parses `attribute=pattern`. Kafka: trailing equals signs are ignored, and the pattern may not contain one.
fn pattern(text: &str) -> Option<(usize, Pattern)> {
    let (name, pattern) = text.trim_end_matches('=').split_once('=')?;
    let attribute = ATTRIBUTES.iter().position(|(attribute, _)| *attribute == name.trim())?;
    if pattern.contains('=') {
        return None;
    }
    Some((attribute, Pattern::parse(pattern.trim()).ok()?))
}

/// Combines all subscriptions that match a client.
pub fn subscription_for(subscriptions: &[Subscription], client: &Client) -> ClientSubscription {
    let (mut metrics, mut interval_ms) = (BTreeSet::new(), INTERVAL_MS_DEFAULT);
    for subscription in subscriptions.iter().filter(|subscription| subscription.matches(client)) {
        metrics.extend(subscription.metrics.iter().map(String::as_str));
        // Kafka: the interval therefore never exceeds the default.
        interval_ms = interval_ms.min(subscription.interval_ms);
    }
    if metrics.contains(ALL_METRICS) {
        metrics = BTreeSet::from([ALL_METRICS]);
    }
    let metrics: Vec<String> = metrics.into_iter().map(str::to_owned).collect();
    let text = format!("[{}]{interval_ms}", metrics.join(", "));
    let subscription_id = crc32c(text.as_bytes()) as i32 ^ hash(client.instance_id);
    ClientSubscription { subscription_id, metrics, interval_ms }
}

/// Java's hash code of a UUID.
pub fn hash(id: Uuid) -> i32 {
    let bits = u128::from_be_bytes(id.0);
    let folded = (bits >> 64) as u64 ^ bits as u64;
    (folded >> 32) as i32 ^ folded as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription(set: &[(&str, &str)]) -> Result<Subscription, String> {
        Subscription::of(&set.iter().copied().collect()).map_err(|invalid| invalid.0)
    }

    fn client() -> Client {
        Client {
            instance_id: "MDEyMzQ1Njc4OWFiY2RlZg".parse().unwrap(),
            id: "billing-7".to_owned(),
            software_name: "apache-kafka-java".to_owned(),
            software_version: "4.4.0".to_owned(),
            source_address: "10.0.0.1".to_owned(),
            source_port: 50_001,
        }
    }

    #[track_caller]
    fn check(patterns: &str, is_match: Option<bool>) {
        let found = subscription(&[(MATCH, patterns)]).map(|it| it.matches(&client()));
        let rejected = || format!("Illegal client matching pattern: {patterns}");
        assert_eq!(found, is_match.ok_or_else(rejected), "{patterns}");
    }

    #[test]
    fn patterns_match_every_client_attribute() {
        for yes in [
            "",
            "client_id=billing-.*",
            "client_id = billing-7 , client_software_name=apache-kafka-java",
            "client_software_version=4\\.4\\..*",
            "client_source_address=10\\.0\\.0\\.[0-9]+",
            "client_source_port=5000[1-9]",
            "client_instance_id=MDEyMzQ1Njc4OWFiY2RlZg",
            "client_id=nobody,client_id=billing-7",
            "client_id=billing-7==",
        ] {
            check(yes, Some(true));
        }
        for no in ["client_id=billing", "client_id=billing-7,client_source_port=1", "client_id=BILLING-7"] {
            check(no, Some(false));
        }
        for bad in ["client_id", "client_id=", "=x", "id=x", "client_id=a=b", "client_id=(", "Client_id=x"] {
            check(bad, None);
        }
    }

    #[test]
    fn client_gets_the_union_of_matching_subscriptions() {
        let wants = |metrics: &str, interval_ms: &str, patterns: &str| {
            subscription(&[(METRICS, metrics), (INTERVAL_MS, interval_ms), (MATCH, patterns)]).unwrap()
        };
        let nothing = subscription_for(&[], &client());
        assert_eq!((nothing.metrics.len(), nothing.interval_ms), (0, 300_000));
        let some = [
            wants("b.,a.", "5000", ""),
            wants("a.,c.", "7000", "client_id=billing-7"),
            wants("*", "100", "client_id=nobody"),
            wants("", "900000", ""),
        ];
        let combined = subscription_for(&some, &client());
        assert_eq!((combined.metrics.join(" ").as_str(), combined.interval_ms), ("a. b. c.", 5000));
        let all = subscription_for(&[some[0].clone(), wants("*", "6000", "")], &client());
        assert_eq!((all.metrics, all.interval_ms), (vec!["*".to_owned()], 5000));
        let ids = [nothing.subscription_id, combined.subscription_id, all.subscription_id];
        assert_eq!(BTreeSet::from(ids).len(), 3, "{ids:?}");
        let other = Client { instance_id: Uuid::ONE, ..client() };
        assert_ne!(subscription_for(&some, &other).subscription_id, combined.subscription_id);
    }
}
