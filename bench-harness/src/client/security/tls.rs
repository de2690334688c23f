//! The TLS settings: trusted certificates, the client's own, and protocol versions.

use std::fs;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};

use super::settings::Settings;

pub(super) fn config(settings: &mut Settings) -> Result<ClientConfig, String> {
    let trust_store = settings.take(&["ssl.truststore.location", "ssl.ca.location"]);
    let trusted = trust_store.map(|path| certificates(&path, "the trust store")).transpose()?;
    let key_store = settings.take(&["ssl.keystore.location", "ssl.certificate.location"]);
    let identity = key_store.map(|path| identity(&path, settings.take(&["ssl.key.location"]))).transpose()?;
    let identification = settings.take(&["ssl.endpoint.identification.algorithm"]);
    let checks_name = !matches!(identification.as_deref(), Some("" | "none"));
    let versions = versions(settings);
    // The stores have proved to be unencrypted PEM, so these are left over from their conversion.
    settings.take(&["ssl.truststore.type", "ssl.keystore.type"]);
    settings.take(&["ssl.truststore.password", "ssl.keystore.password", "ssl.key.password"]);
    settings.reject("ssl.")?;

    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|_| "ssl.enabled.protocols and ssl.protocol allow neither TLSv1.2 nor TLSv1.3")?;
    let trusted = trusted.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let verifier = Arc::new(Verifier { trusted, roots, algorithms, checks_name });
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| format!("cannot use the client certificate: {error}"))?,
    };
    // Each connection stands for a separate client, which would have no session to resume.
    config.resumption = Resumption::disabled();
    Ok(config)
}

type Certificates = Vec<CertificateDer<'static>>;

fn certificates(path: &str, store: &str) -> Result<Certificates, String> {
    let bytes = fs::read(path).map_err(|error| format!("cannot read {store}: {error}"))?;
    // The parser's errors quote the file, which may contain a key.
    let found = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Certificates, _>>().ok();
    let found = found.filter(|it| !it.is_empty());
    found.ok_or_else(|| format!("{store} has no PEM certificate; convert a JKS or PKCS12 store to PEM"))
}

fn identity(path: &str, key_path: Option<String>) -> Result<(Certificates, PrivateKeyDer<'static>), String> {
    let chain = certificates(path, "the key store")?;
    let bytes = fs::read(key_path.as_deref().unwrap_or(path))
        .map_err(|error| format!("cannot read the client's key: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|_| "found no unencrypted PEM key in ssl.keystore.location or ssl.key.location")?;
    Ok((chain, key))
}

fn versions(settings: &mut Settings) -> Vec<&'static SupportedProtocolVersion> {
    let mut versions = vec![("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)];
    // Kafka: `ssl.protocol` is the highest version.
    if settings.take(&["ssl.protocol"]).as_deref() == Some("TLSv1.2") {
        versions.pop();
    }
    if let Some(enabled) = settings.take(&["ssl.enabled.protocols"]) {
        versions.retain(|(name, _)| enabled.contains(name));
    }
    versions.into_iter().map(|(_, version)| version).collect()
}

/// Follows Kafka's clients in two ways that rustls does not: the trust store may hold the broker's own
/// certificate, and the host name check can be disabled.
#[derive(Debug)]
struct Verifier {
    trusted: Certificates,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, self.algorithms.all)
        {
            // `openssl req -x509` marks a certificate as a CA, which is `Other`. Expiry is checked before.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if self.trusted.contains(certificate) => {}
            verified => verified?,
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
