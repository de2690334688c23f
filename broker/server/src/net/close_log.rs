//! Logs why the broker closes a connection whose client breaks the protocol. The client sees only the close,
//! so this line is the only explanation. Each cause has its own rate limit.

use std::fmt::Display;
use std::mem::discriminant;

use protocol::api_key::ApiKey;
use reactor::host;

use super::frames::FrameError;
use crate::connections::{Caller, Connections};
use crate::request::{CloseReason, UnsupportedRequest};

pub(super) fn invalid_frame(connections: &Connections, caller: &Caller, error: &FrameError) {
    report(connections, caller, format!("frame {:?}", discriminant(error)), error);
}

pub(super) fn rejected_request(connections: &Connections, caller: &Caller, reason: &CloseReason) {
    let text = match reason {
        CloseReason::Unsupported(request) => return unsupported_request(connections, caller, request),
        CloseReason::Undecodable(error) => format!("a request cannot be decoded: {error}"),
        CloseReason::UnknownApi => "a request cannot be forwarded to the controllers".to_owned(),
        CloseReason::UnsupportedVersion => "the controllers do not support a request's version".to_owned(),
        CloseReason::ProduceFailed => "a Produce request with acks=0 failed".to_owned(),
        CloseReason::AclsStale => {
            format!(
                "{} cannot be authorized while this broker's metadata does not advance",
                caller.principal()
            )
        }
        CloseReason::AclsNotLoaded => format!(
            "{} cannot be authorized until this controller has caught up with the quorum; if it is the \
             principal of a controller, add it to `super.users`",
            caller.principal()
        ),
        CloseReason::VoterNotSuperUser => return voter_not_super_user(connections, caller),
        CloseReason::CredentialsNotLoaded => {
            "SCRAM is unavailable until this controller has caught up with the quorum".to_owned()
        }
        // These are logged where they occur.
        CloseReason::Unencodable | CloseReason::NotAuthenticated | CloseReason::AuthenticationFailed => {
            return;
        }
    };
    report(connections, caller, format!("request {:?}", discriminant(reason)), &text);
}

fn report(connections: &Connections, caller: &Caller, cause: String, reason: &dyn Display) {
    if let Some(suppressed) = connections.close_log.admit(cause, host().now_ns()) {
        let (peer, listener) = (caller.peer, &*caller.listener);
        tracing::info!(%peer, listener, %reason, suppressed, "disconnected a client");
    }
}

fn voter_not_super_user(connections: &Connections, caller: &Caller) {
    if let Some(suppressed) = connections.close_log.admit("vote".to_owned(), host().now_ns()) {
        tracing::warn!(
            peer = %caller.peer,
            suppressed,
            "rejected a vote request, because controllers must be super users to elect a leader: add {} to \
             `super.users` on all controllers",
            caller.principal()
        );
    }
}

fn unsupported_request(connections: &Connections, caller: &Caller, request: &UnsupportedRequest) {
    let UnsupportedRequest { key, version, client_id } = request;
    let (peer, listener) = (caller.peer, &*caller.listener);
    let (is_for_listener, place): (fn(ApiKey) -> bool, _) = match caller.controller {
        Some(_) => (ApiKey::is_for_controller, " on a controller listener; connect to a broker instead"),
        None => (ApiKey::is_for_broker, ""),
    };
    let Some(api) = ApiKey::from_i16(*key).filter(|api| is_for_listener(*api) && !api.supports(*version))
    else {
        let name = ApiKey::from_i16(*key).map_or("unknown", ApiKey::name);
        let reason =
            format!("client {client_id:?} sent API key {key} ({name}), which is not supported{place}");
        return report(connections, caller, format!("API {name}"), &reason);
    };
    if let Some(suppressed) = connections.close_log.admit(format!("{key} {client_id}"), host().now_ns()) {
        let (min, max) = api.versions();
        tracing::warn!(
            %peer,
            listener,
            ?client_id,
            api = api.name(),
            version,
            supported = format!("{min}-{max}"),
            suppressed,
            "disconnected a client: unsupported API version; upgrade the client or change its Kafka version \
             setting"
        );
    }
}
