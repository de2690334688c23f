//! Whether controllers can admit each other before they have the metadata. After a restart of all of them,
//! none knows which ACLs and SCRAM credentials are committed until they have elected a leader.

use cluster::access::{Authorizer, Principal};
use cluster::metadata::SecurityProtocol;

use super::Listener;
use super::keys::*;
use super::values::{Problem, Values};

/// Rejects settings with which a quorum of several voters could never elect a leader.
pub(crate) fn check(
    values: &Values,
    listeners: &[Listener],
    authorizer: Option<&Authorizer>,
) -> Result<(), Problem> {
    let Some(listener) = listeners.iter().find(|listener| listener.is_controller) else { return Ok(()) };
    let mechanism = values.narrowed_to(&listener.name).get(SASL_MECHANISM_CONTROLLER_PROTOCOL);
    if listener.protocol.uses_sasl() && mechanism.starts_with("SCRAM") {
        let message = format!(
            "controllers cannot use {mechanism} with each other, because its credentials are in the metadata \
             that they must first replicate: set `{SASL_MECHANISM_CONTROLLER_PROTOCOL}` to PLAIN on \
             controllers, or use mutual TLS"
        );
        return Err(values.problem(SASL_MECHANISM_CONTROLLER_PROTOCOL, message));
    }
    let Some(Authorizer { super_users, .. }) = authorizer else { return Ok(()) };
    let client_auth = values.narrowed_to(&listener.name).get(SSL_CLIENT_AUTH);
    let is_anonymous = listener.protocol == SecurityProtocol::Plaintext
        || (listener.protocol == SecurityProtocol::Ssl && client_auth == "none");
    let remedy = match is_anonymous {
        true if !super_users.contains(&Principal::anonymous()) => format!(
            "secure listener {} with TLS or SASL and add the controllers' principals to `super.users`, or \
             add User:ANONYMOUS",
            listener.name
        ),
        false if super_users.is_empty() => "add their principals to `super.users`".to_owned(),
        _ => return Ok(()),
    };
    let message = format!(
        "controllers must be super users, because they elect a leader before they have the ACLs: {remedy}"
    );
    Err(values.problem(AUTHORIZER_CLASS_NAME, message))
}
