//! Accepts connections on every configured listener. Core 0 assigns each one to the least-loaded core, from
//! which it may migrate later (see [`super::affinity`]). Connections to a core's own listener stay on that
//! core, and those to a controller listener on core 0.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::{Conn, Listener, Socket, host};

use cluster::access::Principal;
use storage::disk::Class;

use super::affinity::Affinity;
use super::connection::{ConnectionTask, Migration};
use crate::connections::balancer::{Admission, NewConnection};
use crate::connections::transfers::Transfers;
use crate::connections::{Caller, CallerState, ClientInfo, Connection, Identity};
use crate::shard::{Shard, current_shard};
use reactor::timeout::with_timeout;
use security::tls::conn::{Session, Tls};

/// How long the kernel may take to release the port of a killed process: some milliseconds, or seconds on an
/// overloaded machine.
const PORT_RELEASE_MAX: Duration = Duration::from_secs(5);
/// After this long the wait is logged, and a listener that the node can do without is given up.
const PORT_RELEASE_USUAL: Duration = Duration::from_secs(1);

/// Binds all of a listener's addresses that exist on this host, on one port. Called on the core that will
/// accept on them. Only a controller listener listens at once.
pub(crate) async fn open(
    listener: &config::Listener,
    backlog: i32,
    is_optional: bool,
) -> io::Result<Vec<Rc<dyn Listener>>> {
    let timeout = if is_optional { PORT_RELEASE_USUAL } else { PORT_RELEASE_MAX };
    let sockets = open_all(listener.addresses()?, backlog, timeout).await?;
    sockets.iter().filter(|_| listener.is_controller).try_for_each(|socket| socket.listen())?;
    Ok(sockets)
}

/// Succeeds if at least one address binds: a name may resolve to an address family that this host or
/// container lacks.
async fn open_all(
    addresses: Vec<SocketAddr>,
    backlog: i32,
    timeout: Duration,
) -> io::Result<Vec<Rc<dyn Listener>>> {
    let mut opened: Vec<Rc<dyn Listener>> = Vec::new();
    let mut first_error = None;
    for mut address in addresses {
        if let Some(first) = opened.first() {
            address.set_port(first.local().port());
        }
        match bind(address, backlog, timeout).await {
            Ok(listening) => opened.push(listening),
            // Another process serves this port; binding the other addresses would hide the conflict.
            Err(error) if is_in_use(&error) && opened.is_empty() => return Err(error),
            Err(error) => {
                tracing::info!(%address, %error, "skipping a listener address that cannot be bound");
                first_error.get_or_insert(error);
            }
        }
    }
    first_error.filter(|_| opened.is_empty()).map_or(Ok(opened), Err)
}

/// If the port is in use, retries for `timeout`.
async fn bind(address: SocketAddr, backlog: i32, timeout: Duration) -> io::Result<Rc<dyn Listener>> {
    let (started_ns, mut has_logged) = (host().now_ns(), false);
    loop {
        let waited = Duration::from_nanos(host().now_ns() - started_ns);
        match host().bind(address, backlog) {
            Err(error) if is_in_use(&error) && waited < timeout => {
                if waited >= PORT_RELEASE_USUAL && !std::mem::replace(&mut has_logged, true) {
                    tracing::info!(%address, ?timeout, "the port is in use; waiting for it to be released");
                }
                host().sleep(Duration::from_millis(5)).await;
            }
            bound => return bound,
        }
    }
}

fn is_in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

/// Accepts until the listener closes. One task per socket.
pub(crate) async fn accept_all(shard: Rc<Shard>, socket: Rc<dyn Listener>, index: usize) {
    let listener = &shard.context.config.listeners[index];
    let name: Arc<str> = Arc::from(listener.name.as_str());
    let is_controller = listener.is_controller;
    let accepted_on = if is_controller { Some(0) } else { listener.core };
    let affinity = if accepted_on.is_some() { Affinity::pinned() } else { Affinity::new() };
    let is_encrypted = listener.protocol.is_encrypted();
    let mut has_failed = false;
    loop {
        reactor::budget::yield_if_spent().await;
        let accepted = socket.accept().await;
        if shard.connections.is_closing(is_controller) {
            return;
        }
        // Accept errors, usually a lack of descriptors or memory, tend to repeat. Log only the first of a
        // series.
        let failed_before = std::mem::replace(&mut has_failed, accepted.is_err());
        match accepted {
            // Order: accept the next connection only after this one is assigned. Connections over a limit
            // wait here or in the kernel's backlog.
            Ok(socket) => {
                let incoming = NewConnection { from: socket.peer.ip(), listener: name.clone(), accepted_on };
                if let Some((core, socket)) = admit(&shard, incoming, socket).await {
                    let client = ClientState {
                        listener: name.clone(),
                        is_controller,
                        affinity,
                        info: ClientInfo::default(),
                        identity: Identity::anonymous(),
                        transfers: Transfers::default(),
                    };
                    let encryption =
                        if is_encrypted { Encryption::Handshake(index) } else { Encryption::None };
                    hand_to(&shard, core, Arrival { socket, encryption, client });
                }
            }
            Err(error) => {
                if !failed_before {
                    tracing::warn!(%error, "failed to accept a connection; retrying");
                }
                host().sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// A new or migrating connection that is handed to a core.
struct Arrival {
    socket: Socket,
    encryption: Encryption,
    client: ClientState,
}

/// Per-connection state that moves between cores with the socket.
struct ClientState {
    listener: Arc<str>,
    is_controller: bool,
    affinity: Affinity,
    info: ClientInfo,
    identity: Identity,
    transfers: Transfers,
}

enum Encryption {
    None,
    /// A TLS handshake is needed, with the keys of the listener at this index.
    Handshake(usize),
    /// An established TLS session, migrated from another core.
    Established(Session),
}

/// The TLS handshake timeout. It is generous because thousands of clients may connect at once.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

fn hand_to(shard: &Rc<Shard>, core: usize, arrival: Arrival) {
    if core == shard.context.core {
        start(shard, arrival);
    } else {
        host().send(core, Box::new(move || start(&current_shard(), arrival)));
    }
}

/// Waits until core 0, which counts connections, admits one more, and returns the assigned core. `None` if
/// the client's address is over its limit.
async fn admit(shard: &Rc<Shard>, incoming: NewConnection, socket: Socket) -> Option<(usize, Socket)> {
    let peer = socket.peer;
    match shard
        .context
        .mailbox
        .on(0, move |shard: &Rc<Shard>| shard.connections.assign_connection(incoming))
        .await
    {
        Admission::Served(core) => return Some((core, socket)),
        Admission::TooMany => tracing::warn!(%peer, "connection refused: max.connections.per.ip"),
        Admission::Throttled(wait_ms) => {
            tracing::debug!(%peer, "connection refused: connection_creation_rate");
            // Kafka: delay the close, or the client would reconnect immediately.
            shard.connections.close_after_delay(socket, wait_ms);
        }
    }
    shard.context.metrics.connections_refused.add(1);
    None
}

/// Starts serving a connection. Runs on its assigned core.
fn start(shard: &Rc<Shard>, arrival: Arrival) {
    let Arrival { socket, encryption, client } = arrival;
    let peer = socket.peer;
    if shard.connections.is_closing(client.is_controller) {
        return report_closed(shard.context.core, client.listener, peer.ip());
    }
    let conn = match host().adopt(socket) {
        Ok(conn) => conn,
        Err(error) => {
            tracing::warn!(%peer, %error, "failed to register a connection with the reactor");
            close_share_sessions(shard, &client.info);
            return report_closed(shard.context.core, client.listener, peer.ip());
        }
    };
    match encryption {
        Encryption::None => serve(shard, peer, conn, None, client),
        Encryption::Established(session) => {
            let tls = Rc::new(Tls::resume(conn, session));
            serve(shard, peer, tls.clone(), Some(tls), client);
        }
        Encryption::Handshake(index) => {
            host().spawn(
                Class::Append,
                Box::pin(handshake_and_serve(shard.clone(), peer, conn, index, client)),
            );
        }
    }
}

/// Performs the TLS handshake, then serves the connection.
async fn handshake_and_serve(
    shard: Rc<Shard>,
    peer: SocketAddr,
    conn: Rc<dyn Conn>,
    index: usize,
    mut client: ClientState,
) {
    let key = shard.auth.tls_keys.borrow().get(&index).cloned().expect("a TLS listener has a key");
    let accepting = Tls::accept(conn.clone(), key.config, &shard.connections.handshakes[index]);
    let handshake = with_timeout(HANDSHAKE_TIMEOUT, accepting).await;
    let handshake = handshake.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())).and_then(|tls| {
        // On a SASL listener the principal comes from SASL, not from the certificate.
        if !shard.context.config.listeners[index].protocol.uses_sasl()
            && let Some(certificate) = tls.certificate()
        {
            let user = key.settings.user_of(&certificate).map_err(io::Error::other)?;
            client.identity.principal = Arc::new(Principal::user(user));
            client.identity.user = crate::fair_work::user_of(&client.identity.principal);
        }
        Ok(tls)
    });
    let listener = client.listener.clone();
    match handshake {
        Ok(tls) if !shard.connections.is_closing(client.is_controller) => {
            serve(&shard, peer, tls.clone(), Some(tls), client)
        }
        handshake => {
            // Controllers and load balancers connect only to check that the port is open.
            if let Some(error) = handshake.err().filter(|it| it.kind() != io::ErrorKind::NotConnected) {
                shard.context.metrics.handshakes_failed.add(1);
                shard.connections.handshake_log.failed(&listener, peer, &error, host().now_ns());
            }
            conn.close();
            report_closed(shard.context.core, listener, peer.ip());
        }
    }
}

fn serve(shard: &Rc<Shard>, peer: SocketAddr, conn: Rc<dyn Conn>, tls: Option<Rc<Tls>>, client: ClientState) {
    let ClientState { listener, is_controller, affinity, info, identity, transfers } = client;
    let connection = Rc::new(Connection {
        conn,
        tls,
        caller: Caller::from(CallerState {
            peer,
            listener,
            controller: is_controller.then(|| shard.connections.controller_listener.new_connection()),
            fetch_state: Rc::default(),
            offset_writes: Rc::default(),
            client_info: Rc::new(info.into()),
            identity: Rc::new(identity.into()),
            quota_state: Rc::default(),
            meter: Rc::default(),
            timer: Rc::default(),
        }),
        opened_ns: host().now_ns(),
        active_ns: Cell::new(host().now_ns()),
        in_flight: Cell::new(0),
        transfers,
    });
    let number = shard.connections.add(connection.clone());
    let serving = ConnectionTask::new(shard.clone(), connection, number).serve(affinity, on_connection_end);
    host().spawn(Class::Append, Box::pin(serving));
}

/// Cleans up after a connection has closed or left this core.
fn on_connection_end(shard: &Rc<Shard>, connection: &Connection, number: u64, migration: Option<Migration>) {
    let caller = &connection.caller;
    shard.connections.remove(number);
    caller.fetch_state.release();
    match migration {
        None => {
            shard.monitoring.telemetry.on_disconnect(caller);
            close_share_sessions(shard, &caller.client_info.borrow());
            report_closed(shard.context.core, caller.listener.clone(), caller.peer.ip());
        }
        Some(migration) => migrate(shard, migration, connection),
    }
}

fn close_share_sessions(shard: &Shard, client: &ClientInfo) {
    if let Some(connection) = client.share_connection {
        shard.share.sessions.on_disconnect(connection);
    }
}

/// Hands a connection over to another core.
fn migrate(shard: &Rc<Shard>, migration: Migration, connection: &Connection) {
    let caller = &connection.caller;
    let Migration { core, socket, session, affinity } = migration;
    shard.context.metrics.connections_moved.add(1);
    let from = shard.context.core;
    host()
        .send(0, Box::new(move || current_shard().connections.balancer.borrow_mut().record_move(from, core)));
    let client = ClientState {
        listener: caller.listener.clone(),
        is_controller: false,
        affinity,
        info: caller.client_info.take(),
        transfers: connection.transfers.clone(),
        identity: caller.identity.borrow().clone(),
    };
    let encryption = session.map_or(Encryption::None, Encryption::Established);
    hand_to(shard, core, Arrival { socket, encryption, client });
}

/// Reports a closed connection to core 0, which may then admit a waiting one.
fn report_closed(core: usize, listener: Arc<str>, address: IpAddr) {
    host().send(0, Box::new(move || current_shard().connections.record_close(core, &listener, address)));
}

#[cfg(test)]
mod tests {
    use reactor::{Pin, Plan};

    use super::*;

    #[test]
    fn unavailable_addresses_are_skipped() {
        let main = || -> storage::disk::LocalFuture<'static, ()> {
            Box::pin(async {
                // 192.0.2.1 is reserved for documentation, so no host has it.
                let [nowhere, here] =
                    ["192.0.2.1:0", "127.0.0.1:0"].map(|it| it.parse::<SocketAddr>().unwrap());
                let opened = open_all(vec![nowhere, here], 1, Duration::ZERO).await.unwrap();
                opened[0].listen().unwrap();
                let there: Vec<_> = opened.iter().map(|it| it.local()).collect();
                assert_eq!((there.len(), there[0].ip()), (1, here.ip()));
                assert_eq!(
                    open_all(vec![there[0], nowhere], 1, Duration::ZERO).await.err().map(|it| is_in_use(&it)),
                    Some(true)
                );
                assert_eq!(
                    open_all(vec![nowhere], 1, Duration::ZERO).await.err().map(|it| is_in_use(&it)),
                    Some(false)
                );
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
