//! Verifies a peer's certificate chain against a trust store.
//!
//! AWS-LC validates paths, but tries only the first issuer whose name matches. That fails while a CA is being
//! replaced by one of the same name, so the candidate paths are enumerated here and validated one by one.

use std::time::Duration;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::certificate::{Certificate, Purpose};

#[derive(Debug)]
pub(crate) struct TrustStore {
    trusted: Vec<Certificate>,
    purpose: Purpose,
}

/// A peer's certificate that has passed verification.
pub(crate) struct Verified {
    pub(super) certificate: Certificate,
    /// Whether a CA in its chain restricts its DNS names.
    pub(super) has_dns_constraints: bool,
}

/// A depth-first search for a valid path.
struct Search<'a> {
    store: &'a TrustStore,
    intermediates: &'a [Certificate],
    now_s: i64,
    steps_left: usize,
    /// Why the paths tried so far are not valid.
    reasons: Vec<String>,
}

/// Bounds the work that a peer can cause with certificates that name each other.
const STEPS_MAX: usize = 32;
const REASONS_MAX: usize = 3;

impl TrustStore {
    /// Skips certificates that cannot be parsed, because a system trust store may have some.
    pub(crate) fn new(certificates: &[CertificateDer<'_>], purpose: Purpose) -> Result<Self, String> {
        let trusted: Vec<_> = certificates.iter().filter_map(|it| Certificate::parse(it)).collect();
        if trusted.is_empty() {
            return Err("the trust store has no certificate that can be parsed".to_owned());
        }
        Ok(Self { trusted, purpose })
    }

    pub(super) fn certificates(&self) -> &[Certificate] {
        &self.trusted
    }

    pub(crate) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Verified, String> {
        let certificate = Certificate::parse(leaf)
            .ok_or("the peer's certificate is not a well-formed X.509 certificate")?;
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        certificate.check_validity(now_s)?;
        certificate.check_handshake_key()?;
        certificate.check_extended_key_usage(self.purpose)?;
        // As in Java, a certificate in the trust store needs no issuer, and its keyUsage is not checked.
        if self.contains(leaf) {
            return Ok(Verified { certificate, has_dns_constraints: false });
        }
        let intermediates = intermediates.iter().filter(|it| !self.contains(it));
        let intermediates: Vec<_> = intermediates.filter_map(|it| Certificate::parse(it)).collect();
        let mut search = Search {
            store: self,
            intermediates: &intermediates,
            now_s,
            steps_left: STEPS_MAX,
            reasons: vec![],
        };
        let Some(path) = search.extend(&[&certificate]) else {
            let unknown = || format!("the issuer of {certificate}, {}, is not trusted", certificate.issuer());
            return Err(if search.reasons.is_empty() { unknown() } else { search.reasons.join("; ") });
        };
        let has_dns_constraints = path[1..].iter().any(|it| it.constrains_dns_names());
        certificate.check_key_usage(self.purpose)?;
        Ok(Verified { certificate, has_dns_constraints })
    }

    fn contains(&self, der: &[u8]) -> bool {
        self.trusted.iter().any(|it| *it.der == *der)
    }
}

impl<'a> Search<'a> {
    /// Extends `path` to a valid path from the leaf to a trust anchor.
    fn extend(&mut self, path: &[&'a Certificate]) -> Option<Vec<&'a Certificate>> {
        let last = *path.last()?;
        let is_issuer = |it: &&Certificate| last.x509.names_as_issuer(&it.x509);
        let (store, intermediates) = (self.store, self.intermediates);
        for anchor in store.trusted.iter().filter(is_issuer) {
            self.steps_left = self.steps_left.checked_sub(1)?;
            let full_path = [path, &[anchor]].concat();
            match self.check_issuers(&full_path).and_then(|()| self.validate(&full_path)) {
                Ok(()) => return Some(full_path),
                Err(reason) if self.reasons.contains(&reason) || self.reasons.len() == REASONS_MAX => {}
                Err(reason) => self.reasons.push(reason),
            }
        }
        let is_new = |it: &&Certificate| path.iter().all(|used| used.der != it.der);
        for issuer in intermediates.iter().filter(is_issuer).filter(is_new) {
            self.steps_left = self.steps_left.checked_sub(1)?;
            if let Some(full_path) = self.extend(&[path, &[issuer]].concat()) {
                return Some(full_path);
            }
        }
        None
    }

    /// Checks the rules that path validation leaves to its caller.
    fn check_issuers(&self, path: &[&Certificate]) -> Result<(), String> {
        for (at, issuer) in path.iter().enumerate().skip(1) {
            // Order: check the key first, because `check_authority` may verify a signature with a key whose
            // size the peer chose.
            issuer.check_issuer_key()?;
            issuer.check_authority()?;
            path[at - 1].check_signature_algorithm()?;
            // AWS-LC skips the limit of a self-issued intermediate, and webpki that of an anchor. As in Java,
            // a root's limit is ignored.
            if at + 1 < path.len() || !issuer.is_self_issued() {
                issuer.check_path_length(&path[1..at])?;
            }
        }
        path[1..path.len() - 1].iter().try_for_each(|it| it.check_extended_key_usage(self.store.purpose))
    }

    fn validate(&self, path: &[&Certificate]) -> Result<(), String> {
        let [leaf, intermediates @ .., anchor] = path else {
            unreachable!("a path has a leaf and an anchor")
        };
        let intermediates: Vec<_> = intermediates.iter().map(|it| &it.x509).collect();
        let is_host = leaf.common_name_may_be_host();
        let validated = match leaf.x509.validate_path(&intermediates, &anchor.x509, self.now_s, is_host) {
            // Some users give a CA and its certificates the same subject. Java accepts that, but AWS-LC
            // treats the leaf as self-signed. Against such an anchor only the signature remains to be
            // checked.
            Err(error)
                if error.is_leaf_self_issued()
                    && intermediates.is_empty()
                    && !anchor.has_name_constraints()
                    && leaf.x509.is_signed_by(&anchor.x509) =>
            {
                leaf.x509.validate_path(&[], &leaf.x509, self.now_s, is_host)
            }
            Err(error) if error.is_extension_error() && self.is_valid_for_webpki(path) => Ok(()),
            validated => validated,
        };
        validated.map_err(|error| {
            let offender = path.get(error.depth).unwrap_or(leaf);
            format!("{offender}, issued by {}: {}", offender.issuer(), error.reason())
        })
    }

    /// AWS-LC rejects common harmless mistakes, such as `CA:FALSE,pathlen:0`. Such a path is validated by
    /// webpki instead, unless it has constraints that webpki skips: on policies, or on a host in the common
    /// name.
    fn is_valid_for_webpki(&self, path: &[&Certificate]) -> bool {
        let [leaf, intermediates @ .., anchor] = path else { return false };
        if path.iter().any(|it| it.has_name_constraints())
            || intermediates.iter().any(|it| it.has_policy_constraints())
        {
            return false;
        }
        let (Ok(leaf), Ok(anchor)) =
            (EndEntityCert::try_from(&leaf.der), anchor_from_trusted_cert(&anchor.der))
        else {
            return false;
        };
        let intermediates: Vec<_> = intermediates.iter().map(|it| it.der.clone()).collect();
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now_s.unsigned_abs()));
        let usage = match self.store.purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        leaf.verify_for_usage(algorithms, &[anchor], &intermediates, now, usage, None, None).is_ok()
    }
}
