//! The rustls verifiers for a peer's certificate and its handshake signature.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme,
};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::chain::TrustStore;
use super::failure::rejection;
use super::host_name;
use super::settings::ClientAuth;

/// Verifies client certificates on a server.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    store: TrustStore,
    /// The trusted subjects, sent to clients so that they can choose a certificate.
    subjects: Vec<DistinguishedName>,
    auth: ClientAuth,
    signatures: SignatureVerifier,
}

/// Verifies the server's certificate on a client.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// `None` accepts any certificate.
    trust: Option<ServerTrust>,
    signatures: SignatureVerifier,
}

/// The server certificates that a client accepts.
#[derive(Debug)]
pub(super) struct ServerTrust {
    pub(super) store: TrustStore,
    /// Where the store came from, for error messages.
    pub(super) source: String,
    pub(super) checks_host_name: bool,
}

/// Verifies handshake signatures by the bare public key, because rustls parses only version 3 of X.509.
#[derive(Debug)]
struct SignatureVerifier(WebPkiSupportedAlgorithms);

impl ClientVerifier {
    pub(super) fn new(store: TrustStore, auth: ClientAuth, algorithms: WebPkiSupportedAlgorithms) -> Self {
        let subjects = store.certificates().iter().map(|it| it.fields().subject().as_raw().to_vec().into());
        Self { subjects: subjects.collect(), store, auth, signatures: SignatureVerifier(algorithms) }
    }
}

impl ServerVerifier {
    pub(super) fn new(trust: Option<ServerTrust>, algorithms: WebPkiSupportedAlgorithms) -> Self {
        Self { trust, signatures: SignatureVerifier(algorithms) }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.store.verify(end_entity, intermediates, now).map_err(rejection)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.schemes()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(ServerTrust { store, source, checks_host_name }) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let verified = store.verify(end_entity, intermediates, now);
        let verified = verified.map_err(|why| rejection(format!("{why} (trust store: {source})")))?;
        if *checks_host_name {
            host_name::check(&verified, server_name).map_err(rejection)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.schemes()
    }
}

impl SignatureVerifier {
    /// The supported schemes, except ML-DSA, whose certificates are not accepted.
    fn schemes(&self) -> Vec<SignatureScheme> {
        use SignatureScheme::{ML_DSA_44, ML_DSA_65, ML_DSA_87};
        let mut schemes = self.0.supported_schemes();
        schemes.retain(|scheme| !matches!(scheme, ML_DSA_44 | ML_DSA_65 | ML_DSA_87));
        schemes
    }

    /// In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let found = self.0.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) = found.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        if algorithms.iter().any(|it| key.verify_signature(*it, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.0)
    }
}

fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let (_, fields) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(fields.tbs_certificate.subject_pki.raw.into())
}
