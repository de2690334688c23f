//! Access control for `/metrics`: HTTP Basic authentication against the cluster's SCRAM users. The user needs
//! Describe on the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::access::{Asker, Operation, Principal, Resource};
use reactor::{Handle, host};
use tokio::sync::Semaphore;

use super::encrypted::Encrypted;
use super::limited::Limited;
use crate::loggers;
use crate::security::scram::{Credential, Hash};
use crate::shard::access::audit;
use crate::shard::here;

/// The client address of an HTTP request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer(SocketAddr);

impl Connected<IncomingStream<'_, Limited>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Limited>) -> Self {
        Self(*stream.remote_addr())
    }
}

impl Connected<IncomingStream<'_, Encrypted>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Encrypted>) -> Self {
        Self(*stream.remote_addr())
    }
}

/// Allows one password check at a time: each takes milliseconds of CPU, and unauthenticated clients can
/// trigger it.
static TURN: Semaphore = Semaphore::const_new(1);
/// Delays the response to a failed authentication, to slow down password guessing.
const REFUSED_AFTER: Duration = Duration::from_millis(100);

/// Authenticates and authorizes a request. The error is the HTTP response to send.
pub(super) async fn check(handle: &Handle, asked: &HeaderMap, peer: Peer) -> Result<(), Response> {
    let Some((user, password)) = said(asked) else { return Err(unknown()) };
    let Ok(turn) = TURN.acquire().await else { return Err(unknown()) };
    let name = user.clone();
    let known = super::ask(handle, [0].into_iter(), move || {
        let name = &name;
        [Hash::Sha256, Hash::Sha512].map(|hash| {
            let shard = here();
            let image = shard.image.borrow();
            let found = Credential::find(&image.security, hash, name);
            // An unknown user gets a dummy credential, so that timing does not reveal which users exist.
            let is_known = found.is_some();
            (hash, found.unwrap_or_else(|| Credential::imagined(&image.security, hash, name)), is_known)
        })
    });
    let known = known.await.pop().flatten();
    let Some(known) = known else { return Err(StatusCode::SERVICE_UNAVAILABLE.into_response()) };
    let is_right = tokio::task::spawn_blocking(move || {
        // Hold the permit exactly as long as the hashing runs: also if the client disconnects, but not during
        // the failure delay.
        let _turn = turn;
        let fits = |(hash, credential, is_known): &(Hash, Credential, bool)| {
            credential.is_of(*hash, &password) && *is_known
        };
        // Order: both credentials are checked, whatever the result of the first.
        known.each_ref().map(fits).contains(&true)
    });
    if !is_right.await.unwrap_or(false) {
        super::ask(handle, [0].into_iter(), move || report_refusal(peer)).await;
        tokio::time::sleep(REFUSED_AFTER).await;
        return Err(unknown());
    }
    match super::ask(handle, [0].into_iter(), move || may_describe(&user, peer)).await.pop().flatten() {
        Some(true) => Ok(()),
        Some(false) => Err(StatusCode::FORBIDDEN.into_response()),
        None => Err(StatusCode::SERVICE_UNAVAILABLE.into_response()),
    }
}

/// Counts a failed authentication and logs it, rate-limited.
fn report_refusal(Peer(peer): Peer) {
    if let Some(suppressed) = here().metrics.logins.count_refusal(peer.ip(), "HTTP", host().now_ns()) {
        tracing::info!(target: loggers::AUDIT, %peer, suppressed, "HTTP authentication failed");
    }
}

fn may_describe(user: &str, Peer(address): Peer) -> bool {
    let shard = here();
    let Some(authorizer) = &shard.config.authorizer else { return true };
    let principal = Principal::user(user);
    let asker = Asker { principal: &principal, address: address.ip().to_canonical() };
    let (wants, with) = (Operation::Describe, Resource::CLUSTER);
    let rule = authorizer.decide(&shard.image.borrow().security.acls, asker, wants, with);
    if shard.config.audit_log.takes(rule.allows(), true) {
        audit::record(&shard, asker, "/metrics", wants, with, rule);
    }
    rule.allows()
}

/// Parses user name and password from the `Authorization` header (RFC 7617).
fn said(asked: &HeaderMap) -> Option<(String, String)> {
    let said = asked.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = said.split_once(' ')?;
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| (user.to_owned(), password.to_owned()))
}

fn unknown() -> Response {
    let realm = "Basic realm=\"millstream\", charset=\"UTF-8\"";
    (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, realm)]).into_response()
}
