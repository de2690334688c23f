//! `process.roles`, and which other nodes the configuration names.
//!
//! A combined node that names at most one controller has a *single-node configuration*. That selects its
//! defaults, which stay the same as it grows. [`crate::deployment`] decides whether it is a single node.

use std::net::IpAddr;

use protocol::node::Address;

use super::keys::*;
use super::listeners::{self, Endpoint, is_loopback, is_wildcard};
use super::quorum;
use super::values::{Problem, Values};

/// Whether the configuration names controllers other than this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OtherControllers {
    None,
    /// The only controller address has this node's port. It is this node's if its host resolves to
    /// `bind_host`, which may stand for all interfaces.
    Unresolved {
        host: String,
        bind_host: String,
    },
    Some,
}

/// Whether the configuration is one that no single node has.
pub(crate) fn is_cluster_configuration(values: &Values) -> bool {
    let is_combined = values.has_role("broker") && values.has_role("controller");
    !is_combined || names_several_controllers(values)
}

pub(crate) fn names_several_controllers(values: &Values) -> bool {
    [CONTROLLER_QUORUM_VOTERS, CONTROLLER_QUORUM_BOOTSTRAP_SERVERS]
        .into_iter()
        .any(|key| values.get(key).len() > 1)
}

/// Validates the roles, the node id and the node's place among the static voters.
pub(crate) fn check(values: &Values) -> Vec<Problem> {
    if values.given(NODE_ID).is_none() {
        let setting = [PROCESS_ROLES, CONTROLLER_QUORUM_VOTERS, CONTROLLER_QUORUM_BOOTSTRAP_SERVERS]
            .into_iter()
            .find(|it| values.given(it).is_some());
        let message = "a node of a cluster needs an explicit `node.id`";
        return vec![values.problem(setting.map_or("", |it| it.name), message)];
    }
    let mut problems = Vec::new();
    let (node_id, broker_id) = (values.get(NODE_ID), values.get(BROKER_ID));
    if broker_id != node_id && broker_id != -1 {
        let message = format!("`broker.id` is {broker_id}, but `node.id` is {node_id}");
        problems.push(values.problem(BROKER_ID, message));
    }
    if values.has_role("controller") {
        problems.extend(check_voters(values, node_id).err());
    } else if values
        .get(CONTROLLER_QUORUM_VOTERS)
        .iter()
        .any(|it| it.split('@').next() == Some(&node_id.to_string()))
    {
        let message = format!(
            "this node is only a broker, but its `node.id` {node_id} is that of a voter, for which its fetches \
             would count: give it another id"
        );
        problems.push(values.problem(CONTROLLER_QUORUM_VOTERS, message));
    }
    problems
}

fn check_voters(values: &Values, node_id: i32) -> Result<(), Problem> {
    let voters = values.get(CONTROLLER_QUORUM_VOTERS);
    let ids: Vec<&str> = voters.iter().filter_map(|voter| voter.split('@').next()).collect();
    if let Some((_, id)) = ids.iter().enumerate().find(|(at, id)| ids[..*at].contains(id)) {
        return Err(values.problem(CONTROLLER_QUORUM_VOTERS, format!("the voter {id} is listed twice")));
    }
    let message = match &voters[..] {
        [] if !values.has_role("broker") && values.get(CONTROLLER_QUORUM_BOOTSTRAP_SERVERS).is_empty() => {
            let message = format!(
                "a controller needs the addresses of its quorum: set `{CONTROLLER_QUORUM_BOOTSTRAP_SERVERS}`"
            );
            return Err(values.problem(PROCESS_ROLES, message));
        }
        _ if voters.is_empty() || ids.contains(&&*node_id.to_string()) => return Ok(()),
        [voter] => format!("the voter `{voter}` is not this node, whose `node.id` is {node_id}"),
        _ => format!(
            "this controller, whose `node.id` is {node_id}, is not among the voters: add it, or set \
             `process.roles=broker`"
        ),
    };
    Err(values.problem(CONTROLLER_QUORUM_VOTERS, message))
}

pub(crate) fn other_controllers(values: &Values, host_name: &str) -> OtherControllers {
    let servers = values.get(CONTROLLER_QUORUM_BOOTSTRAP_SERVERS);
    if !values.has_role("controller") || servers.len() > 1 || values.get(CONTROLLER_QUORUM_VOTERS).len() > 1 {
        return OtherControllers::Some;
    }
    // A sole static voter is this node, by its id.
    match servers.first().and_then(|text| quorum::address(text)) {
        Some(address) => locate(values, &address, host_name),
        None => OtherControllers::None,
    }
}

/// Compares the only bootstrap server with this node's controller listeners, whether or not they are opened.
fn locate(values: &Values, Address { host, port }: &Address, host_name: &str) -> OtherControllers {
    let names = listeners::controller_names(values);
    let of = |setting| -> (Vec<Endpoint>, Vec<Endpoint>) {
        let all = listeners::endpoints(values, setting).unwrap_or_default();
        all.into_iter().partition(|it| names.contains(&it.name))
    };
    let ((bound, bound_for_clients), (advertised, for_clients)) = (of(LISTENERS), of(ADVERTISED_LISTENERS));
    if bound.iter().chain(&advertised).any(|it| it.port == *port && is_same_host(&it.host, host)) {
        return OtherControllers::None;
    }
    let bind_host = match bound.iter().find(|it| it.port == *port) {
        Some(endpoint) => endpoint.host.clone(),
        None if bound.is_empty() => String::new(),
        None => return OtherControllers::Some,
    };
    let mut client_hosts = for_clients.iter().chain(&bound_for_clients).map(|it| &it.host);
    let is_this_host = is_loopback(host)
        || is_wildcard(host)
        || is_same_host(host_name, host)
        || (advertised.is_empty() && client_hosts.any(|it| is_same_host(it, host)));
    if is_wildcard(&bind_host) && is_this_host {
        return OtherControllers::None;
    }
    // A name that all controllers share may resolve to this node alone while the others are down.
    match values.get(CONTROLLER_QUORUM_AUTO_JOIN_ENABLE) {
        true => OtherControllers::Some,
        false => OtherControllers::Unresolved { host: host.clone(), bind_host },
    }
}

fn is_same_host(one: &str, other: &str) -> bool {
    let is_localhost = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip == IpAddr::from([127, 0, 0, 1]) || host == "::1")
    };
    one.eq_ignore_ascii_case(other) || (is_localhost(one) && is_localhost(other))
}

#[cfg(test)]
mod tests;
