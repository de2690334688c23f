//! The Kafka listener that the console or a gateway is a client of, and which users they admit.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc;

use reactor::Handle;

use client::admin::address_of;
use client::settings::{ClientSettings, LocalBroker};
use cluster::access::{Principal, UserGroups};
use config::{Config, Listener};
use http_api::user::{Refusal, Upstream};
use security::tls::configs;
use security::tls::settings::{SslSettings, Store};
use security::tls::stores::StoreError;
use server::queries;
use server::ssl_settings;

use super::CORE_TIMEOUT;

/// Describes `listener`, which is bound to `bound`. Blocks on reading its trust store.
pub(super) fn describe(
    config: &Config,
    listener: &Listener,
    mut bound: SocketAddr,
    client_id: &str,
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
        settings: ClientSettings::in_broker(client_id, local_broker, tls),
        mechanisms: sasl.map(|sasl| sasl.mechanisms.clone()).unwrap_or_default(),
        user_claim: oauthbearer.map(|it| it.user_claim.clone()).unwrap_or_default(),
        groups_claim: oauthbearer.and_then(|it| it.groups_claim.clone()),
        admit: Box::new(move |user, groups| match has_authorizer {
            true => admit(&handle, user, groups.clone()),
            false => Ok(()),
        }),
    })
}

/// Runs on an HTTP worker, and blocks until core 0 responds.
fn admit(handle: &Handle, user: Option<&str>, groups: UserGroups) -> Result<(), Refusal> {
    let (principal, (sender, receiver)) = (user.map(Principal::user), mpsc::channel());
    handle.send(0, Box::new(move || _ = sender.send(queries::has_host_acls(principal.as_ref(), &groups))));
    match receiver.recv_timeout(CORE_TIMEOUT) {
        Ok(false) => Ok(()),
        Ok(true) => {
            let why = "an ACL of this user names a host, and brokers cannot see the host of an HTTP client; \
                       sign in as a user without such ACLs";
            Err(Refusal::Denied(why.to_owned()))
        }
        Err(_) => Err(Refusal::Unavailable(super::describe_stuck(0))),
    }
}
