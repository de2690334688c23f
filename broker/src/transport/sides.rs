//! What each side of a TLS connection goes by, from Kafka's settings.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::kx_group;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::{NoServerSessionStorage, ProducesTickets};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion, version};

use super::settings::{ClientAuth, SslSettings};
use super::stores::{Identity, StoreError, identity, trusted};
use super::trust::{Clients, Servers};

const CLIENT_AUTH: &str = "ssl.client.auth";

/// Of a listener. It blocks.
pub(crate) fn server(settings: &SslSettings) -> Result<Arc<ServerConfig>, StoreError> {
    let identity = identity(settings)?.ok_or("there is no key").map_err(wrong("ssl.keystore.location"))?;
    let provider = provider(settings)?;
    let identity = own_first(identity, &provider);
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&versions(settings)?).map_err(wrong("ssl.cipher.suites"))?;
    let builder = match settings.client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        auth => {
            let missing = || StoreError::Setting(CLIENT_AUTH, NOBODY_TRUSTED.to_owned());
            let trusted = trusted(settings)?.ok_or_else(missing)?;
            let clients = Clients::new(trusted, auth, provider).map_err(wrong("ssl.truststore.location"))?;
            builder.with_client_cert_verifier(Arc::new(clients))
        }
    };
    let config = builder.with_single_cert(identity.chain, identity.key);
    let mut config = config.map_err(wrong("ssl.keystore.location"))?;
    // What a session needs to be resumed its client keeps, so that any core can do it. And many a client's first request waits for a
    // packet that follows the handshake.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = match settings.client_auth {
        ClientAuth::None => aws_lc_rs::Ticketer::new().map_err(wrong("ssl.protocol"))?,
        ClientAuth::Requested | ClientAuth::Required => Arc::new(VoidTickets),
    };
    config.send_tls13_tickets = 1;
    // For `tls/records.rs`.
    config.enable_secret_extraction = true;
    Ok(Arc::new(config))
}

/// Nobody looks at the certificate of a session that is resumed, and each one brings a ticket for the next: a certificate would
/// never expire.
#[derive(Debug)]
struct VoidTickets;

impl ProducesTickets for VoidTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        1
    }

    fn encrypt(&self, _: &[u8]) -> Option<Vec<u8>> {
        Some(vec![0; 32])
    }

    fn decrypt(&self, _: &[u8]) -> Option<Vec<u8>> {
        None
    }
}

const NOBODY_TRUSTED: &str =
    "clients have to show certificates, but `ssl.truststore.location` does not say whose";

/// Of a client. Without a trust store it trusts whom the system does. It blocks.
pub(crate) fn client(settings: &SslSettings) -> Result<Arc<ClientConfig>, StoreError> {
    let provider = provider(settings)?;
    let trusted = trusted(settings)?.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
    let servers = Servers::new(trusted, settings.checks_host_name, provider.clone());
    let servers = servers.map_err(wrong("ssl.truststore.location"))?;
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&versions(settings)?).map_err(wrong("ssl.cipher.suites"))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(servers));
    let mut config = match identity(settings)?.map(|it| own_first(it, &provider)) {
        None => builder.with_no_client_auth(),
        Some(identity) => builder
            .with_client_auth_cert(identity.chain, identity.key)
            .map_err(wrong("ssl.keystore.location"))?,
    };
    config.enable_secret_extraction = true;
    Ok(Arc::new(config))
}

/// A file may have its certificates in any order; TLS wants that of the key first.
fn own_first(mut identity: Identity, provider: &CryptoProvider) -> Identity {
    let Identity { key, chain } = &mut identity;
    let own = chain
        .iter()
        .position(|it| CertifiedKey::from_der(vec![it.clone()], key.clone_key(), provider).is_ok());
    if let Some(own) = own {
        chain[..=own].reverse();
    }
    identity
}

fn wrong<E: ToString>(setting: &'static str) -> impl Fn(E) -> StoreError {
    move |error| StoreError::Setting(setting, error.to_string())
}

#[allow(
    deprecated,
    reason = "the one that withstands quantum computers takes longer to build than all of the broker"
)]
pub(super) fn good_ciphers() -> CryptoProvider {
    // Without secp384r1: rustls would prefer it, at ten times the CPU and another way there and back, and nobody has it alone.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() }
}

/// With the ciphers that are wanted. Of those that Java has only the good ones are there.
fn provider(settings: &SslSettings) -> Result<Arc<CryptoProvider>, StoreError> {
    let mut provider = good_ciphers();
    let wanted = &settings.cipher_suites;
    if !wanted.is_empty() {
        provider.cipher_suites.retain(|suite| wanted.contains(&java_name(suite.suite())));
    }
    if provider.cipher_suites.is_empty() {
        let known: Vec<_> =
            good_ciphers().cipher_suites.iter().map(|suite| java_name(suite.suite())).collect();
        let message = format!("none of these is supported; there are {}", known.join(", "));
        return Err(StoreError::Setting("ssl.cipher.suites", message));
    }
    Ok(Arc::new(provider))
}

fn java_name(suite: rustls::CipherSuite) -> String {
    suite.as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn versions(settings: &SslSettings) -> Result<Vec<&'static SupportedProtocolVersion>, StoreError> {
    let wanted = |name: &str| settings.protocols.is_empty() || settings.protocols.iter().any(|it| it == name);
    let versions = [("TLSv1.3", &version::TLS13), ("TLSv1.2", &version::TLS12)];
    let versions: Vec<_> =
        versions.into_iter().filter(|(name, _)| wanted(name)).map(|(_, version)| version).collect();
    if versions.is_empty() {
        let message = "neither TLSv1.2 nor TLSv1.3: older ones are not safe, and not supported";
        return Err(StoreError::Setting("ssl.enabled.protocols", message.to_owned()));
    }
    Ok(versions)
}
