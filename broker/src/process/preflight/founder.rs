//! Decides whether a controller whose directories name no voters starts a new cluster. One that is meant to
//! join a quorum never may: that would create a second cluster with the same id.

use std::net::SocketAddr;

use config::Config;
use config::listeners::{addresses, is_wildcard};
use config::roles::OtherControllers;

use super::addresses::is_local;

/// Whether the configuration names no controller but this node.
pub(super) fn is_only_controller(config: &Config) -> bool {
    let (host, bind_host) = match &config.other_controllers {
        OtherControllers::None => return true,
        OtherControllers::Some => return false,
        OtherControllers::Unresolved { host, bind_host } => (host, bind_host),
    };
    let is_own = |address: &SocketAddr| match is_wildcard(bind_host) {
        true => is_local(*address),
        false => addresses(bind_host, 0).is_ok_and(|bound| bound.contains(address)),
    };
    addresses(host, 0).is_ok_and(|found| found.iter().all(is_own))
}
