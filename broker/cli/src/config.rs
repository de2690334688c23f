//! `millstream config get`, `set` and `unset`: show and change the settings of a running cluster.

use std::fmt;

use client::Client;
use client::admin::{Resource, ResourceKind};
use client::error::ClientError;

use crate::brokers::Brokers;
use crate::failure::Failure;

pub mod alter;
pub mod describe;
pub mod get;

/// The resource whose settings are shown or changed.
#[derive(clap::Args, Clone, Debug)]
struct ResourceSelector {
    kind: Kind,
    /// The name of the topic, group or client metrics subscription (which need not exist yet), or the broker
    /// ID; `all` for all brokers
    name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    Topic,
    Group,
    Broker,
    BrokerLoggers,
    ClientMetrics,
}

/// The name that selects the cluster-wide broker defaults.
const ALL_BROKERS: &str = "all";

impl ResourceSelector {
    fn resource(&self) -> Result<Resource, Failure> {
        let (kind, name) = match (self.kind, self.name.as_str()) {
            (Kind::Topic, name) => (ResourceKind::Topic, name),
            (Kind::Group, name) => (ResourceKind::Group, name),
            (Kind::ClientMetrics, name) => (ResourceKind::ClientMetrics, name),
            (Kind::Broker, ALL_BROKERS) => (ResourceKind::Broker, ""),
            (Kind::Broker, name) if name.parse::<i32>().is_ok() => (ResourceKind::Broker, name),
            (Kind::BrokerLoggers, name) if name.parse::<i32>().is_ok() => (ResourceKind::BrokerLogger, name),
            (Kind::Broker | Kind::BrokerLoggers, name) => {
                let text = format!("{name} is not a broker ID");
                return Err(
                    Failure::usage(text).hint("use for example `broker 1`, or `broker all` for all brokers")
                );
            }
        };
        Ok(Resource { kind, name: name.to_owned() })
    }

    /// Converts a client error to a failure, with a clearer message for an unknown topic.
    fn failed(&self, error: ClientError) -> Failure {
        match error.code() {
            Some(protocol::error_code::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                ClientError::NoSuchTopic(self.name.clone()).into()
            }
            _ => error.into(),
        }
    }
}

impl fmt::Display for ResourceSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind, self.name.as_str()) {
            (Kind::Topic, name) => write!(f, "topic {name}"),
            (Kind::Group, name) => write!(f, "group {name}"),
            (Kind::ClientMetrics, name) => write!(f, "client metrics {name}"),
            (Kind::Broker, ALL_BROKERS) => f.write_str("all brokers"),
            (Kind::Broker, name) => write!(f, "broker {name}"),
            (Kind::BrokerLoggers, name) => write!(f, "loggers of broker {name}"),
        }
    }
}

/// Connects, and fetches the list of brokers if the request must go to a specific one.
fn connect(brokers: &Brokers, resource: &Resource) -> Result<Client, Failure> {
    let mut client = brokers.connect()?;
    if resource.node().is_some() {
        client.retry(Client::refresh_brokers)?;
    }
    Ok(client)
}
