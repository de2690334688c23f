//! Builds the rustls server and client configurations from Kafka's settings.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs::kx_group;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoServerSessionStorage, ProducesTickets, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, NamedGroup, ServerConfig, SupportedProtocolVersion, version};

use super::certificate::{Certificate, Purpose};
use super::chain::TrustStore;
use super::settings::{ClientAuth, SslSettings};
use super::stores::{StoreError, identity, trusted};
use super::subject::subject;
use super::trust::{ClientVerifier, ServerTrust, ServerVerifier};

/// A listener's configuration. rustls picks P-384 whenever both sides have it, at several times the CPU and
/// with an extra round trip, so that group is enabled only for clients that offer nothing cheaper.
#[derive(Clone, Debug)]
pub struct ServerConfigs {
    pub(crate) usual: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

const CLIENT_AUTH: &str = "ssl.client.auth";
const TRUST_STORE: &str = "ssl.truststore.location";

impl ServerConfigs {
    pub fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let is_cheap = |group: &NamedGroup| matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1);
        let offers_cheap = hello.named_groups().is_none_or(|groups| groups.iter().any(is_cheap));
        if offers_cheap { self.usual.clone() } else { self.with_p384.clone() }
    }
}

/// Builds a listener's configuration. Blocks on file I/O.
pub fn server(settings: &SslSettings) -> Result<Arc<ServerConfigs>, StoreError> {
    let identity = identity(settings)?
        .ok_or("no key store is configured")
        .map_err(setting_error("ssl.keystore.location"))?;
    let identity = Arc::new(SingleCertAndKey::from(identity));
    let (provider, versions) = (provider(settings)?, versions(settings)?);
    let (verifier, ticketer): (Arc<dyn ClientCertVerifier>, Arc<dyn ProducesTickets>) =
        match settings.client_auth {
            ClientAuth::None => (
                WebPkiClientVerifier::no_client_auth(),
                aws_lc_rs::Ticketer::new().map_err(setting_error("ssl.protocol"))?,
            ),
            auth => {
                let algorithms = provider.signature_verification_algorithms;
                (
                    Arc::new(ClientVerifier::new(trusted_clients(settings)?, auth, algorithms)),
                    Arc::new(UnresumableTickets),
                )
            }
        };
    let config = |provider: CryptoProvider| {
        let builder = ServerConfig::builder_with_provider(provider.into());
        let builder =
            builder.with_protocol_versions(&versions).map_err(setting_error("ssl.cipher.suites"))?;
        let mut config =
            builder.with_client_cert_verifier(verifier.clone()).with_cert_resolver(identity.clone());
        // Resume sessions from client-held tickets, so that any core can do it. Always send one ticket,
        // because many clients delay their first request until a packet follows the handshake.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.ticketer = ticketer.clone();
        config.send_tls13_tickets = 1;
        // `conn/records.rs` needs the traffic secrets.
        config.enable_secret_extraction = true;
        Ok(Arc::new(config))
    };
    let mut usual = provider.clone();
    usual.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    Ok(Arc::new(ServerConfigs { usual: config(usual)?, with_p384: config(provider)? }))
}

fn trusted_clients(settings: &SslSettings) -> Result<TrustStore, StoreError> {
    let trusted =
        trusted(settings, Purpose::Client)?.ok_or(NO_TRUST_STORE).map_err(setting_error(CLIENT_AUTH))?;
    TrustStore::new(&trusted, Purpose::Client).map_err(setting_error(TRUST_STORE))
}

/// Warns about entries of a listener's trust store that admit fewer or more clients than the operator may
/// expect. Blocks on file I/O.
pub fn trust_warnings(settings: &SslSettings) -> Result<Vec<String>, StoreError> {
    if settings.client_auth == ClientAuth::None {
        return Ok(Vec::new());
    }
    let trusted = trusted(settings, Purpose::Client)?.unwrap_or_default();
    Ok(trusted.iter().enumerate().filter_map(|(index, der)| trust_warning(index + 1, der)).collect())
}

/// The user that a listener with these settings sees in its own certificate. Blocks on file I/O.
pub fn own_user(settings: &SslSettings) -> Option<String> {
    let key = identity(settings).ok()??;
    settings.names.map(&subject(key.cert.first()?).ok()?).ok()
}

fn trust_warning(number: usize, der: &[u8]) -> Option<String> {
    let Some(certificate) = Certificate::parse(der) else {
        return Some(format!(
            "certificate number {number} is malformed and is ignored: replace or remove it"
        ));
    };
    if let Err(why) = certificate.check_issuer_key() {
        return Some(why);
    }
    (certificate.is_before_version_3() && certificate.check_authority().is_ok()).then(|| {
        format!(
            "{certificate} is self-signed and of X.509 version 1, so it counts as a CA and can sign for any \
             user: if it is a client's, replace it with one that has basicConstraints=CA:FALSE"
        )
    })
}

/// Issues tickets that can never be resumed, for listeners with client certificates. A resumed session skips
/// certificate verification and yields another ticket, so a certificate would otherwise never expire.
#[derive(Debug)]
struct UnresumableTickets;

impl ProducesTickets for UnresumableTickets {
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

const NO_TRUST_STORE: &str = "client certificates are required, but `ssl.truststore.location` is not set";

/// Builds a client's configuration. Without a trust store it uses the system's CAs. Blocks on file I/O.
pub fn client(settings: &SslSettings) -> Result<Arc<ClientConfig>, StoreError> {
    let trusted = trusted(settings, Purpose::Server)?;
    let source = match (&trusted, &settings.trust_store.location) {
        (Some(_), Some(path)) => path.display().to_string(),
        (Some(_), None) => "the configured certificates".to_owned(),
        (None, _) => format!("the system's CAs; set `{TRUST_STORE}` to trust another"),
    };
    let trusted = trusted.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
    if trusted.is_empty() {
        return Err(StoreError::Setting(TRUST_STORE, "it is not set, and the system has no CAs".to_owned()));
    }
    let store = TrustStore::new(&trusted, Purpose::Server).map_err(setting_error(TRUST_STORE))?;
    client_with(settings, Some(ServerTrust { store, source, checks_host_name: settings.checks_host_name }))
}

/// Like [`client`], but accepts any server certificate. Only for commands whose user has requested that.
pub fn unverified_client(settings: &SslSettings) -> Result<Arc<ClientConfig>, StoreError> {
    client_with(settings, None)
}

fn client_with(settings: &SslSettings, trust: Option<ServerTrust>) -> Result<Arc<ClientConfig>, StoreError> {
    let provider = provider(settings)?;
    let servers = ServerVerifier::new(trust, provider.signature_verification_algorithms);
    let builder = ClientConfig::builder_with_provider(provider.into());
    let builder =
        builder.with_protocol_versions(&versions(settings)?).map_err(setting_error("ssl.cipher.suites"))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(servers));
    let mut config = match identity(settings)? {
        None => builder.with_no_client_auth(),
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
    };
    config.enable_secret_extraction = true;
    Ok(Arc::new(config))
}

fn setting_error<E: ToString>(setting: &'static str) -> impl Fn(E) -> StoreError {
    move |error| StoreError::Setting(setting, error.to_string())
}

pub(super) fn default_provider() -> CryptoProvider {
    // A client sends a key share for the first group.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() }
}

/// The provider with the configured cipher suites. Only the secure subset of Java's suites is available.
fn provider(settings: &SslSettings) -> Result<CryptoProvider, StoreError> {
    let mut provider = default_provider();
    let wanted = &settings.cipher_suites;
    if !wanted.is_empty() {
        provider.cipher_suites.retain(|suite| wanted.contains(&java_name(suite.suite())));
    }
    if provider.cipher_suites.is_empty() {
        let known: Vec<_> =
            default_provider().cipher_suites.iter().map(|suite| java_name(suite.suite())).collect();
        let message = format!("none of these is supported; the supported suites are {}", known.join(", "));
        return Err(StoreError::Setting("ssl.cipher.suites", message));
    }
    Ok(provider)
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
        let message = "neither TLSv1.2 nor TLSv1.3 is enabled; older versions are insecure and not supported";
        return Err(StoreError::Setting("ssl.enabled.protocols", message.to_owned()));
    }
    Ok(versions)
}
