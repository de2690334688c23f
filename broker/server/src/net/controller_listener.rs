//! Starts the controller listeners. Unlike broker listeners they must work before the node has any metadata,
//! because that is how the quorum elects a leader and replicates it.

use std::rc::Rc;
use std::time::Duration;

use reactor::host;
use storage::disk::Class;

use super::listener::accept_all;
use crate::metadata::Voter;
use crate::shard::Shard;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Core 0 only: accepts connections on the bound controller listeners, until
/// `Connections::close_controller_listener` is called.
pub(crate) fn accept(shard: &Rc<Shard>, voter: &Rc<Voter>) {
    let listeners = &shard.context.config.listeners;
    let mut bound = shard.connections.bound_listeners.borrow_mut();
    let sockets: Vec<_> = bound.extract_if(.., |(index, _)| listeners[*index].is_controller).collect();
    if sockets.is_empty() {
        return;
    }
    shard.connections.controller_listener.set_voter(voter);
    let (shard, voter) = (shard.clone(), voter.clone());
    let serving = async move {
        // Order: before the first client, because clients do not retry after failed authentication.
        refresh_jwks(&shard).await;
        for (index, socket) in sockets {
            host().spawn(Class::Append, Box::pin(accept_all(shard.clone(), socket, index)));
        }
        // The periodic tasks start only when the node has the metadata, which may take indefinitely long.
        while !voter.is_caught_up() && !shard.context.is_closing() {
            host().sleep(CHECK_INTERVAL).await;
            shard.connections.close_expired();
            shard.connections.close_stalled();
            refresh_jwks(&shard).await;
        }
    };
    host().spawn(Class::Append, Box::pin(serving));
}

/// Fetches the identity providers' keys that are due, if a controller listener needs any.
async fn refresh_jwks(shard: &Shard) {
    let config = &shard.context.config;
    let controllers = config.listeners.iter().filter(|listener| listener.is_controller);
    if controllers.filter_map(|it| config.sasl.get(&it.name)).any(|sasl| sasl.oauthbearer.is_some()) {
        shard.auth.refresh_jwks().await;
    }
}
