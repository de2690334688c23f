//! Accepts connections on every configured listener. Core 0 assigns each one to the least-loaded core, from
//! which it may migrate later (see [`super::affinity`]). Connections to a core's own listener stay on that
//! core.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::access::Principal;
use reactor::{Conn, Listener, Socket, host};
use storage::disk::Class;

use super::connection::{Departure, Served};
use super::follow::Follow;
use crate::config;
use crate::patience::within;
use crate::shard::connections::{Caller, Connection, Identity, Introduction};
use crate::shard::dealt::{Admission, Newcomer};
use crate::shard::setbacks::Setbacks;
use crate::shard::{Shard, here};
use crate::transport::subject;
use crate::transport::tls::{Session, Tls};

/// How long the kernel may take to release the port of a killed process. Sockets registered with an io_uring
/// close some milliseconds after their process exits.
const PORT_RELEASE_MAX: Duration = Duration::from_secs(1);

/// Binds all of a listener's addresses that exist on this host, on one port. Called on the core that will
/// accept on them.
pub(crate) async fn open(listener: &config::Listener, backlog: i32) -> io::Result<Vec<Rc<dyn Listener>>> {
    open_all(listener.addresses()?, backlog).await
}

/// Succeeds if at least one address binds: a name may resolve to an address family that this host or
/// container lacks.
async fn open_all(addresses: Vec<SocketAddr>, backlog: i32) -> io::Result<Vec<Rc<dyn Listener>>> {
    let mut opened: Vec<Rc<dyn Listener>> = Vec::new();
    let mut refused = None;
    for mut address in addresses {
        if let Some(first) = opened.first() {
            address.set_port(first.local().port());
        }
        match listen(address, backlog).await {
            Ok(listening) => opened.push(listening),
            // Another process serves this port; binding the other addresses would hide the conflict.
            Err(error) if taken(&error) && opened.is_empty() => return Err(error),
            Err(error) => {
                tracing::info!(%address, %error, "skipping a listener address that cannot be bound");
                refused.get_or_insert(error);
            }
        }
    }
    refused.filter(|_| opened.is_empty()).map_or(Ok(opened), Err)
}

/// Binds a listening socket. If the port is in use, retries for [`PORT_RELEASE_MAX`].
async fn listen(address: SocketAddr, backlog: i32) -> io::Result<Rc<dyn Listener>> {
    let until_ns = host().now_ns() + PORT_RELEASE_MAX.as_nanos() as u64;
    loop {
        match host().listen(address, backlog) {
            Err(error) if taken(&error) && host().now_ns() < until_ns => {
                host().sleep(Duration::from_millis(5)).await;
            }
            listening => return listening,
        }
    }
}

fn taken(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

/// Accepts until the shard closes. One task per socket.
pub(crate) async fn accept_all(shard: Rc<Shard>, socket: Rc<dyn Listener>, index: usize) {
    let listener = &shard.config.listeners[index];
    let name: Arc<str> = Arc::from(listener.name.as_str());
    let follow = if listener.core.is_some() { Follow::stays() } else { Follow::new() };
    let is_encrypted = listener.protocol.is_encrypted();
    let mut has_failed = false;
    loop {
        let accepted = socket.accept().await;
        if shard.is_closing() {
            return;
        }
        // Accept errors, usually a lack of descriptors or memory, tend to repeat. Log only the first of a
        // series.
        let failed_before = std::mem::replace(&mut has_failed, accepted.is_err());
        match accepted {
            // Order: accept the next connection only after this one is assigned. Connections over a limit
            // wait here or in the kernel's backlog.
            Ok(socket) => {
                let newcomer =
                    Newcomer { from: socket.peer.ip(), listener: name.clone(), came_to: listener.core };
                if let Some((core, socket)) = admit(&shard, newcomer, socket).await {
                    let client = Client {
                        listener: name.clone(),
                        follow,
                        introduction: Introduction::default(),
                        identity: Identity::anonymous(),
                        setbacks: Setbacks::default(),
                    };
                    let encryption = if is_encrypted { Encryption::Begins(index) } else { Encryption::None };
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
    client: Client,
}

/// Per-connection state that moves between cores with the socket.
struct Client {
    listener: Arc<str>,
    follow: Follow,
    introduction: Introduction,
    identity: Identity,
    setbacks: Setbacks,
}

enum Encryption {
    None,
    /// A TLS handshake is needed, with the keys of the listener at this index.
    Begins(usize),
    /// An established TLS session, migrated from another core.
    GoesOn(Session),
}

/// The TLS handshake timeout. It is generous because thousands of clients may connect at once.
const HANDSHAKE_MAX: Duration = Duration::from_secs(30);

fn hand_to(shard: &Rc<Shard>, core: usize, arrival: Arrival) {
    if core == shard.core {
        start(shard, arrival);
    } else {
        host().send(core, Box::new(move || start(&here(), arrival)));
    }
}

/// Waits until core 0, which counts connections, admits one more, and returns the assigned core. `None` if
/// the client's address is over its limit.
async fn admit(shard: &Rc<Shard>, newcomer: Newcomer, socket: Socket) -> Option<(usize, Socket)> {
    let peer = socket.peer;
    match shard.on(0, move |shard| shard.deal(newcomer)).await {
        Admission::Served(core) => return Some((core, socket)),
        Admission::TooMany => tracing::warn!(%peer, "connection refused: max.connections.per.ip"),
        Admission::TooEarly(wait_ms) => {
            tracing::debug!(%peer, "connection refused: connection_creation_rate");
            // Kafka: delay the close, or the client would reconnect immediately.
            shard.connections.keep_out(socket, wait_ms);
        }
    }
    shard.metrics.connections_refused.add(1);
    None
}

/// Starts serving a connection. Runs on its assigned core.
fn start(shard: &Rc<Shard>, arrival: Arrival) {
    let Arrival { socket, encryption, client } = arrival;
    let peer = socket.peer;
    if shard.is_closing() {
        return ended(shard.core, client.listener, peer.ip());
    }
    let conn = match host().adopt(socket) {
        Ok(conn) => conn,
        Err(error) => {
            tracing::warn!(%peer, %error, "failed to register a connection with the reactor");
            return ended(shard.core, client.listener, peer.ip());
        }
    };
    match encryption {
        Encryption::None => serve(shard, peer, conn, None, client),
        Encryption::GoesOn(session) => {
            let tls = Rc::new(Tls::resume(conn, session));
            serve(shard, peer, tls.clone(), Some(tls), client);
        }
        Encryption::Begins(index) => {
            host().spawn(Class::Append, Box::pin(encrypt(shard.clone(), peer, conn, index, client)));
        }
    }
}

/// Performs the TLS handshake, then serves the connection.
async fn encrypt(shard: Rc<Shard>, peer: SocketAddr, conn: Rc<dyn Conn>, index: usize, mut client: Client) {
    let key = shard.keys.borrow().get(&index).cloned().expect("a TLS listener has a key");
    let shaken = within(HANDSHAKE_MAX, Tls::accept(conn.clone(), key.side)).await;
    let shaken = shaken.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())).and_then(|tls| {
        // On a SASL listener the principal comes from SASL, not from the certificate.
        if !shard.config.listeners[index].protocol.wants_login()
            && let Some(certificate) = tls.certificate()
        {
            let subject = subject(&certificate).map_err(io::Error::other)?;
            let user = key.settings.names.map(&subject).map_err(io::Error::other)?;
            client.identity.principal = Arc::new(Principal::user(user));
        }
        Ok(tls)
    });
    let listener = client.listener.clone();
    match shaken {
        Ok(tls) if !shard.is_closing() => serve(&shard, peer, tls.clone(), Some(tls), client),
        shaken => {
            if let Err(error) = shaken {
                shard.metrics.handshakes_failed.add(1);
                shard.connections.handshake_log.failed(&listener, peer, &error, host().now_ns());
            }
            conn.close();
            ended(shard.core, listener, peer.ip());
        }
    }
}

fn serve(shard: &Rc<Shard>, peer: SocketAddr, conn: Rc<dyn Conn>, tls: Option<Rc<Tls>>, client: Client) {
    let Client { listener, follow, introduction, identity, setbacks } = client;
    let connection = Rc::new(Connection {
        conn,
        tls,
        caller: Caller {
            peer,
            listener,
            left_waiting: Rc::default(),
            offset_writes: Rc::default(),
            introduction: Rc::new(introduction.into()),
            identity: Rc::new(identity.into()),
            account: Rc::default(),
            setbacks: Rc::new(setbacks.into()),
            timer: Rc::default(),
        },
        opened_ns: host().now_ns(),
        active_ns: Cell::new(host().now_ns()),
        under_way: Cell::new(0),
    });
    let number = shard.connections.add(connection.clone());
    let serving = Served::new(shard.clone(), connection, number).serve(follow, no_more);
    host().spawn(Class::Append, Box::pin(serving));
}

/// Cleans up after a connection has closed or left this core.
fn no_more(shard: &Rc<Shard>, connection: &Connection, number: u64, departure: Option<Departure>) {
    let caller = &connection.caller;
    shard.connections.remove(number);
    caller.left_waiting.forget();
    match departure {
        None => {
            shard.client_left(caller);
            ended(shard.core, caller.listener.clone(), caller.peer.ip());
        }
        Some(departure) => leave(shard, departure, caller),
    }
}

/// Hands a connection over to another core.
fn leave(shard: &Rc<Shard>, departure: Departure, caller: &Caller) {
    let Departure { core, socket, session, follow } = departure;
    shard.metrics.connections_moved.add(1);
    let from = shard.core;
    host().send(0, Box::new(move || here().dealt.borrow_mut().moved(from, core)));
    let client = Client {
        listener: caller.listener.clone(),
        follow,
        introduction: caller.introduction.take(),
        identity: caller.identity.borrow().clone(),
        setbacks: caller.setbacks.take(),
    };
    let encryption = session.map_or(Encryption::None, Encryption::GoesOn);
    hand_to(shard, core, Arrival { socket, encryption, client });
}

/// Reports a closed connection to core 0, which may then admit a waiting one.
fn ended(core: usize, listener: Arc<str>, address: IpAddr) {
    host().send(
        0,
        Box::new(move || {
            let shard = here();
            shard.dealt.borrow_mut().ended(core, &listener, address);
            shard.admit_waiting();
        }),
    );
}

#[cfg(test)]
mod tests {
    use reactor::{Pin, Plan};

    use super::*;

    #[test]
    fn a_name_is_listened_on_where_it_can_be() {
        let main = || -> storage::disk::LocalFuture<'static, ()> {
            Box::pin(async {
                // 192.0.2.1 is reserved for documentation, so no host has it.
                let [nowhere, here] =
                    ["192.0.2.1:0", "127.0.0.1:0"].map(|it| it.parse::<SocketAddr>().unwrap());
                let opened = open_all(vec![nowhere, here], 1).await.unwrap();
                let there: Vec<_> = opened.iter().map(|it| it.local()).collect();
                assert_eq!((there.len(), there[0].ip()), (1, here.ip()));
                assert_eq!(open_all(vec![there[0], nowhere], 1).await.err().map(|it| taken(&it)), Some(true));
                assert_eq!(open_all(vec![nowhere], 1).await.err().map(|it| taken(&it)), Some(false));
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
