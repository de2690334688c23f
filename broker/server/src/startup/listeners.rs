//! Binds the listeners, and later starts to accept clients on them.

use std::net::SocketAddr;
use std::rc::Rc;

use reactor::host;
use storage::disk::Class;

use crate::ServerError;
use crate::net::listener::{accept_all, open};
use crate::shard::Shard;

/// A bound listener.
#[derive(Debug)]
pub struct BoundListener {
    /// One or more addresses, all with the same port.
    pub addresses: Vec<SocketAddr>,
    /// The core that the listener is dedicated to, if any.
    pub core: Option<usize>,
}

/// Binds every listener on the core that will accept on it: its dedicated core, or core 0. A node that may be
/// a single node goes on without its controller listeners, the last ones, if one cannot be bound.
pub(super) async fn bind(shard: &Rc<Shard>) -> Result<Vec<BoundListener>, ServerError> {
    let (config, mut bound) = (&shard.context.config, Vec::new());
    for (index, listener) in config.listeners.iter().enumerate() {
        let opening = shard.context.mailbox.on(listener.core.unwrap_or(0), move |shard: &Rc<Shard>| {
            Box::pin(bind_here(shard.clone(), index))
        });
        match opening.await.map_err(|source| ServerError::Listen { address: listener.to_string(), source }) {
            Ok(addresses) => bound.push(BoundListener { addresses, core: listener.core }),
            Err(error) if listener.is_controller && !config.deployment.requires_cluster() => {
                tracing::warn!("{error}; no other node can join this one");
                let clients = config.listeners.iter().filter(|it| !it.is_controller).count();
                shard.connections.bound_listeners.borrow_mut().retain(|(index, _)| *index < clients);
                bound.truncate(clients);
                break;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(bound)
}

async fn bind_here(shard: Rc<Shard>, index: usize) -> std::io::Result<Vec<SocketAddr>> {
    let config = &shard.context.config;
    let listener = &config.listeners[index];
    let is_optional = listener.is_controller && !config.deployment.requires_cluster();
    let sockets = open(listener, config.socket_listen_backlog, is_optional).await?;
    let addresses = sockets.iter().map(|socket| socket.local()).collect();
    shard.connections.bound_listeners.borrow_mut().extend(sockets.into_iter().map(|socket| (index, socket)));
    Ok(addresses)
}

/// From now on the kernel queues the connections of clients, instead of refusing them.
pub(super) async fn listen(shard: &Rc<Shard>) -> Result<(), ServerError> {
    let listening = shard.context.mailbox.on_every_core(|shard: &Rc<Shard>| {
        let bound = shard.connections.bound_listeners.borrow();
        let failure = bound.iter().find_map(|(index, socket)| Some((*index, socket.listen().err()?)));
        Box::pin(std::future::ready(failure))
    });
    listening.await.into_iter().flatten().next().map_or(Ok(()), |(index, source)| {
        Err(ServerError::Listen { address: shard.context.config.listeners[index].to_string(), source })
    })
}

/// Starts accepting clients on this core's sockets.
pub(super) fn accept(shard: &Rc<Shard>) {
    let listeners = &shard.context.config.listeners;
    let mut bound = shard.connections.bound_listeners.borrow_mut();
    for (index, socket) in bound.extract_if(.., |(index, _)| !listeners[*index].is_controller) {
        host().spawn(Class::Append, Box::pin(accept_all(shard.clone(), socket, index)));
    }
    shard.replication.readiness.open();
}
