//! Whom a side trusts. As in Java, a certificate that lies in the trust store itself is trusted without anybody vouching for it:
//! half of all test clusters are built of such.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::settings::ClientAuth;

type Certificates = Vec<CertificateDer<'static>>;

/// What a server asks of its clients.
#[derive(Debug)]
pub(super) struct Clients {
    trusted: Certificates,
    by_issuer: Arc<dyn ClientCertVerifier>,
}

/// What a client asks of its server.
#[derive(Debug)]
pub(super) struct Servers {
    trusted: Certificates,
    by_issuer: Arc<WebPkiServerVerifier>,
    checks_host_name: bool,
}

impl Clients {
    pub(super) fn new(
        trusted: Certificates,
        auth: ClientAuth,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let builder = WebPkiClientVerifier::builder_with_provider(roots(&trusted), provider);
        let builder = if auth == ClientAuth::Required { builder } else { builder.allow_unauthenticated() };
        let by_issuer = builder.build().map_err(|error| error.to_string())?;
        Ok(Self { trusted, by_issuer })
    }
}

impl Servers {
    pub(super) fn new(
        trusted: Certificates,
        checks_host_name: bool,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let builder = WebPkiServerVerifier::builder_with_provider(roots(&trusted), provider);
        let by_issuer = builder.build().map_err(|error| error.to_string())?;
        Ok(Self { trusted, by_issuer, checks_host_name })
    }
}

fn roots(trusted: &Certificates) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    Arc::new(roots)
}

/// Whether a certificate lies in the trust store, holds today, and may be used by this kind of side.
fn is_known(
    trusted: &Certificates,
    certificate: &CertificateDer<'_>,
    now: UnixTime,
    may: fn(&x509_parser::extensions::ExtendedKeyUsage<'_>) -> bool,
) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return false };
    let validity = parsed.validity();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let holds = (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now);
    let usage = parsed.extended_key_usage();
    let is_for_this = usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.any || may(usage.value)));
    holds && is_for_this && trusted.iter().any(|known| known.as_ref() == certificate.as_ref())
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.by_issuer.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_issuer.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.by_issuer.verify_client_cert(end_entity, intermediates, now);
        match verified {
            Err(_) if is_known(&self.trusted, end_entity, now, |usage| usage.client_auth) => {
                Ok(ClientCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_issuer.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_issuer.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_issuer.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let verified =
            self.by_issuer.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match verified {
            // The name is looked at last: whoever vouches for the certificate is trusted.
            Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
                if !self.checks_host_name =>
            {
                Ok(ServerCertVerified::assertion())
            }
            Err(error) if is_known(&self.trusted, end_entity, now, |usage| usage.server_auth) => {
                if !self.checks_host_name || is_named(end_entity, server_name) {
                    Ok(ServerCertVerified::assertion())
                } else {
                    Err(error)
                }
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_issuer.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_issuer.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_issuer.supported_verify_schemes()
    }
}

fn is_named(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let Ok(parsed) = rustls::server::ParsedCertificate::try_from(certificate) else { return false };
    rustls::client::verify_server_name(&parsed, name).is_ok()
}
