//! The settings of a broker in a cluster.

use protocol::node::Address;

use cluster::metadata::SecurityProtocol;

use super::keys::*;
use super::listeners::protocols;
use super::quorum::address;
use super::values::{Problem, Values};

/// The settings for joining a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The bootstrap addresses of the controllers.
    pub controllers: Vec<Address>,
    /// The name of the listener that brokers use to connect to each other.
    pub inter_broker_listener: String,
    /// The name and security protocol of the controller listener.
    pub controller_listener: (String, SecurityProtocol),
    pub heartbeat_interval_ms: u64,
    pub session_timeout_ms: u64,
    pub registration_timeout_ms: u64,
    /// controlled.shutdown.enable
    pub controlled_shutdown: bool,
}

/// `listeners` are the client listeners.
pub(crate) fn read(values: &Values, listeners: &[super::Listener]) -> Result<Membership, Problem> {
    let mut controllers = Vec::new();
    for (setting, text) in configured_controllers(values) {
        let address = address(&text).ok_or_else(|| {
            values.problem(setting, format!("`{text}` is not the address of a controller: host:port"))
        })?;
        controllers.push(address);
    }
    if controllers.is_empty() && !values.has_role("controller") {
        let message = "a broker-only node needs the addresses of its controllers: set \
             `controller.quorum.bootstrap.servers` to host:port";
        return Err(values.problem(PROCESS_ROLES, message));
    }
    Ok(Membership {
        controllers,
        inter_broker_listener: inter_broker_listener(values, listeners)?,
        controller_listener: controller_listener(values)?,
        heartbeat_interval_ms: values.get(BROKER_HEARTBEAT_INTERVAL_MS).max(1).unsigned_abs(),
        session_timeout_ms: values.get(BROKER_SESSION_TIMEOUT_MS).max(1).unsigned_abs(),
        registration_timeout_ms: values.get(INITIAL_BROKER_REGISTRATION_TIMEOUT_MS).max(0).unsigned_abs(),
        controlled_shutdown: values.get(CONTROLLED_SHUTDOWN_ENABLE),
    })
}

/// Returns the configured controller addresses, each with the setting that it came from.
fn configured_controllers(values: &Values) -> Vec<(&'static str, String)> {
    let servers = values.get(CONTROLLER_QUORUM_BOOTSTRAP_SERVERS);
    if !servers.is_empty() {
        return servers.into_iter().map(|text| (CONTROLLER_QUORUM_BOOTSTRAP_SERVERS.name, text)).collect();
    }
    let voters = values.get(CONTROLLER_QUORUM_VOTERS);
    let address = |voter: String| voter.split_once('@').map_or(voter.clone(), |(_, it)| it.to_owned());
    voters.into_iter().map(|voter| (CONTROLLER_QUORUM_VOTERS.name, address(voter))).collect()
}

/// Kafka: the first name in `controller.listener.names` is used, with PLAINTEXT if the protocol map has no
/// entry for it.
fn controller_listener(values: &Values) -> Result<(String, SecurityProtocol), Problem> {
    let name = values.get(CONTROLLER_LISTENER_NAMES).into_iter().next().unwrap_or_default().to_uppercase();
    let map = protocols(values).map_err(|message| values.problem(LISTENER_SECURITY_PROTOCOL_MAP, message))?;
    let protocol = map.get(&name).copied().unwrap_or(SecurityProtocol::Plaintext);
    Ok((name, protocol))
}

/// Kafka: the listener is selected by name, or else by the inter-broker security protocol.
fn inter_broker_listener(values: &Values, listeners: &[super::Listener]) -> Result<String, Problem> {
    let name = values.get(INTER_BROKER_LISTENER_NAME).map(|name| name.to_uppercase());
    let found = match &name {
        Some(name) => listeners.iter().find(|listener| listener.name == *name),
        None => listeners
            .iter()
            .find(|listener| listener.name == values.get(SECURITY_INTER_BROKER_PROTOCOL).to_uppercase()),
    };
    let missing = || {
        let name = name.clone().unwrap_or_else(|| "PLAINTEXT".to_owned());
        values.problem(
            INTER_BROKER_LISTENER_NAME,
            format!("the inter-broker listener {name} is not defined in `listeners`"),
        )
    };
    let listener = found.ok_or_else(missing)?;
    let wanted = SecurityProtocol::from_name(&values.get(SECURITY_INTER_BROKER_PROTOCOL));
    let (has, wanted) = (listener.protocol, wanted.unwrap_or(SecurityProtocol::Plaintext));
    if wanted.is_encrypted() && !has.is_encrypted() || wanted.uses_sasl() && !has.uses_sasl() {
        let message = format!(
            "`{SECURITY_INTER_BROKER_PROTOCOL}` would not be enforced: brokers use listener {}, which has \
             a weaker protocol",
            listener.name
        );
        return Err(values.problem(SECURITY_INTER_BROKER_PROTOCOL, message));
    }
    Ok(listener.name.clone())
}
