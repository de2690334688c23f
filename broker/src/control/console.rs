//! Connects the console (the `http-api` crate) to this broker's HTTP server.

use std::io;
use std::net::Ipv4Addr;

use reactor::Handle;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use config::Config;
use http_api::authentication::FailedSignIn;
use http_api::{HttpApi, Settings};
use server::queries;
use tokio::net::TcpListener;

use super::auth::Peer;
use super::connection_limit::OpenConnections;

/// The port without `http_listen`.
const DEFAULT_PORT: u16 = 9080;
pub(super) const CLIENT_ID: &str = "millstream-console";

pub(super) fn create(config: &Config) -> Option<HttpApi> {
    let settings = || Settings {
        node_id: config.node_id,
        allows_writes: config.console.allows_writes,
        is_optimized: server::version::IS_OPTIMIZED,
        own_hosts: config.console.own_hosts.clone(),
        public_hosts: config.console.hosts.clone(),
        response_bytes: config.memory.http_response_bytes,
        has_authorizer: config.authorizer.is_some(),
        uses_tls: config.http_tls,
        single_sign_on: config.console.single_sign_on.clone(),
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
    open.mark_as_console(peer.address);
    let response = next.run(request).await;
    if response.extensions().get::<FailedSignIn>().is_some() {
        handle.send(0, Box::new(move || queries::report_http_failure(peer.address)));
    }
    response
}
