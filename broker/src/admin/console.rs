//! Connects the console (the `http-api` crate) to this broker: its HTTP address, and the Kafka listener that
//! it is a client of.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc;

use reactor::Handle;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use client::admin::address_of;
use client::settings::{ClientSettings, LocalBroker};
use cluster::access::{Acls, Authorizer, Principal, WILDCARD};
use http_api::{FailedSignIn, HttpApi, Refusal, Settings, Upstream};
use security::tls::configs;
use security::tls::settings::{SslSettings, Store};
use security::tls::stores::StoreError;
use tokio::net::TcpListener;

use super::CORE_TIMEOUT;
use super::auth::{self, Peer};
use super::connection_limit::OpenConnections;
use crate::auth::tls_keys::ssl_settings;
use crate::config::{Config, Listener};
use crate::shard::current_shard;

/// The port without `http_listen`.
const DEFAULT_PORT: u16 = 9080;
const CLIENT_ID: &str = "millstream-console";

pub(super) fn create(config: &Config) -> Option<HttpApi> {
    let settings = || Settings {
        node_id: config.node_id,
        allows_writes: config.console.allows_writes,
        own_hosts: config.console.own_hosts.clone(),
        public_hosts: config.console.hosts.clone(),
        uses_tls: config.http_tls,
    };
    config.console.is_served.then(|| HttpApi::new(settings()))
}

/// Listens on the loopback address, on any free port if the default one is taken.
pub(super) async fn listen_on_default_port() -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, DEFAULT_PORT)).await {
        Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
        bound => bound,
    }
}

pub(super) fn router(api: &HttpApi, handle: Handle, open: OpenConnections) -> Router {
    api.router().layer(from_fn_with_state((handle, open), track_peer))
}

/// Counts the connection as the console's, and logs the client's address if it fails to sign in.
async fn track_peer(
    State((handle, open)): State<(Handle, OpenConnections)>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    open.mark_as_console(peer.0);
    let response = next.run(request).await;
    if response.extensions().get::<FailedSignIn>().is_some() {
        handle.send(0, Box::new(move || auth::report_failure(peer)));
    }
    response
}

/// Describes `listener`, which is bound to `bound`. Blocks on reading its trust store.
pub(super) fn upstream(
    config: &Config,
    listener: &Listener,
    mut bound: SocketAddr,
    handle: Handle,
) -> Result<Upstream, StoreError> {
    let port = if listener.advertised_port == 0 { bound.port() } else { listener.advertised_port };
    let address = address_of(&listener.advertised_host, port.into());
    // A socket on all IPv6 interfaces also accepts IPv4, and a container may have no IPv6 loopback.
    if bound.ip().is_unspecified() {
        bound.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let (mut local_tls, mut tls) = (None, None);
    if listener.protocol.is_encrypted() {
        // Without the key store: the broker's certificate would make every user the broker.
        let ssl =
            SslSettings { key_store: Store::default(), ..ssl_settings(&config.values, &listener.name)? };
        // This process owns the socket, so there is no other party to verify.
        local_tls = Some(configs::unverified_client(&ssl)?);
        tls = Some(configs::client(&ssl)?);
    }
    let local_broker = LocalBroker { advertised: address.clone(), bound: bound.to_string(), tls: local_tls };
    let sasl = config.sasl.get(&listener.name).filter(|_| listener.protocol.uses_sasl());
    let oauthbearer = sasl.and_then(|sasl| sasl.oauthbearer.as_ref());
    let has_authorizer = config.authorizer.is_some();
    Ok(Upstream {
        address,
        settings: ClientSettings::in_broker(CLIENT_ID, local_broker, tls),
        mechanisms: sasl.map(|sasl| sasl.mechanisms.clone()).unwrap_or_default(),
        user_claim: oauthbearer.map(|it| it.user_claim.clone()).unwrap_or_default(),
        admit: Box::new(move |user| if has_authorizer { admit(&handle, user) } else { Ok(()) }),
    })
}

/// Runs on a worker of the console, and blocks until core 0 responds.
fn admit(handle: &Handle, user: Option<&str>) -> Result<(), Refusal> {
    let (principal, (sender, receiver)) = (user.map(Principal::user), mpsc::channel());
    let check = move || {
        let shard = current_shard();
        let (config, image) = (&shard.context.config, shard.context.image.borrow());
        let depends = |authorizer| depends_on_host(authorizer, &image.security.acls, principal.as_ref());
        let _ = sender.send(config.authorizer.as_ref().is_some_and(depends));
    };
    handle.send(0, Box::new(check));
    match receiver.recv_timeout(CORE_TIMEOUT) {
        Ok(false) => Ok(()),
        Ok(true) => {
            let why = "an ACL of this user names a host, and brokers cannot see the host of a console's user; \
                       sign in as a user without such ACLs";
            Err(Refusal::Denied(why.to_owned()))
        }
        Err(_) => Err(Refusal::Unavailable(super::describe_stuck(0))),
    }
}

/// Whether the user's permissions depend on its address. Through the console it would have the broker's
/// address, and so evade a denial or gain what is allowed only from there.
fn depends_on_host(authorizer: &Authorizer, acls: &Acls, user: Option<&Principal>) -> bool {
    if user.is_some_and(|user| authorizer.super_users.contains(user)) {
        return false;
    }
    let is_user = |name: &str| name == WILDCARD || user.is_none_or(|user| *user.name == *name);
    acls.iter().any(|acl| acl.host != WILDCARD && acl.principal.strip_prefix("User:").is_some_and(is_user))
}
