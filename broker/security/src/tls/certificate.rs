//! Checks on a single X.509 certificate: its allowed uses, and the strength of its algorithms.

use std::fmt;
use std::ops::RangeInclusive;

use rustls::pki_types::CertificateDer;
use rustls::sign::SigningKey;
use x509_parser::certificate::X509Certificate;
use x509_parser::der_parser::asn1_rs::{Oid, Tag};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer;
use x509_parser::signature_algorithm::SignatureAlgorithm;
use x509_parser::x509::X509Version;

use super::libcrypto::{X509, oid_name};
use super::subject::{common_name, distinguished_name};

pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) x509: X509,
}

/// The side of a connection that a certificate authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Server,
}

const RSA: &str = "1.2.840.113549.1.1.1";
const RSASSA_PSS: &str = "1.2.840.113549.1.1.10";
const EC: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";
const ED448: &str = "1.3.101.113";
/// P-256, P-384 and P-521.
const CURVES: &[&str] = &["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];
const RSA_BITS: RangeInclusive<i32> = 2048..=8192;
const SUPPORTED_KEYS: &str = "RSA with 2048 to 8192 bits, EC on P-256, P-384 or P-521, and Ed25519";
/// SHA-256, SHA-384 and SHA-512: with RSA, with ECDSA, and as the digest of RSASSA-PSS.
const STRONG_SIGNATURES: &[&str] = &[
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.2.840.10045.4.3.4",
    "2.16.840.1.101.3.4.2.1",
    "2.16.840.1.101.3.4.2.2",
    "2.16.840.1.101.3.4.2.3",
    ED25519,
];
/// Limits names in log lines, because peers choose them.
const NAME_CHARS_MAX: usize = 200;

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let x509 = X509::parse(der)?;
        X509Certificate::from_der(der).ok()?;
        Some(Self { der: der.to_vec().into(), x509 })
    }

    pub(super) fn fields(&self) -> X509Certificate<'_> {
        X509Certificate::from_der(&self.der).expect("it was parsed before").1
    }

    pub(super) fn matches_key(&self, key: &dyn SigningKey) -> bool {
        key.public_key().is_some_and(|public| *public == *self.fields().public_key().raw)
    }

    /// The issuer's name, quoted for messages.
    pub(super) fn issuer(&self) -> String {
        quoted(&distinguished_name(self.fields().issuer()))
    }

    /// X.509 versions 1 and 2 have no extensions, so they cannot mark a certificate as a CA.
    pub(super) fn is_before_version_3(&self) -> bool {
        self.fields().version() != X509Version::V3
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.x509.names_as_issuer(&self.x509)
    }

    /// False for a name that no host can match, such as `John Q. Public`.
    pub(super) fn common_name_may_be_host(&self) -> bool {
        common_name(self.fields().subject()).is_some_and(|it| it.bytes().all(|byte| byte.is_ascii_graphic()))
    }

    /// Checks that this certificate may sign other certificates.
    pub(super) fn check_authority(&self) -> Result<(), String> {
        let fields = self.fields();
        if self.is_before_version_3() {
            // Java lets every trusted certificate of version 1 sign, even one that a CA issued to a client.
            if !self.is_self_issued() || !self.x509.is_signed_by(&self.x509) {
                return Err(format!("{self} is not a CA: it is of X.509 version 1 and not self-signed"));
            }
        } else if !fields.is_ca() {
            return Err(format!("{self} is not a CA: it lacks basicConstraints=CA:TRUE"));
        }
        if !fields.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign())) {
            return Err(format!("{self} may not sign certificates: its keyUsage lacks keyCertSign"));
        }
        Ok(())
    }

    /// Checks the path length constraint. `below` holds the CAs between this certificate and the leaf.
    pub(super) fn check_path_length(&self, below: &[&Self]) -> Result<(), String> {
        let limit =
            self.fields().basic_constraints().ok().flatten().and_then(|it| it.value.path_len_constraint);
        let length = below.iter().filter(|it| !it.is_self_issued()).count();
        match limit {
            Some(limit) if length > limit as usize => Err(format!(
                "path length constraint exceeded: {self} allows {limit} CAs below it, not {length}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the key may sign a handshake, which every supported key exchange needs.
    pub(super) fn check_key_usage(&self, purpose: Purpose) -> Result<(), String> {
        let fields = self.fields();
        if !fields.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.digital_signature())) {
            return Err(format!("the keyUsage of {self} lacks digitalSignature"));
        }
        let excludes_purpose = |extension: &ParsedExtension<'_>| match (extension, purpose) {
            (ParsedExtension::NSCertType(kind), Purpose::Client) => !kind.ssl_client(),
            (ParsedExtension::NSCertType(kind), Purpose::Server) => !kind.ssl_server(),
            _ => false,
        };
        if fields.extensions().iter().any(|it| excludes_purpose(it.parsed_extension())) {
            return Err(format!("the nsCertType of {self} does not allow {}", purpose.name()));
        }
        Ok(())
    }

    pub(super) fn check_extended_key_usage(&self, purpose: Purpose) -> Result<(), String> {
        let is_allowed = self.fields().extended_key_usage().is_ok_and(|usage| {
            usage.is_none_or(|usage| match purpose {
                Purpose::Client => usage.value.any || usage.value.client_auth,
                Purpose::Server => usage.value.any || usage.value.server_auth,
            })
        });
        if is_allowed {
            Ok(())
        } else {
            Err(format!("the extendedKeyUsage of {self} lacks {}", purpose.name()))
        }
    }

    pub(super) fn check_validity(&self, now_s: i64) -> Result<(), String> {
        let validity = self.fields().validity().clone();
        if now_s < validity.not_before.timestamp() {
            return Err(format!("{self} is not valid before {}", validity.not_before));
        }
        if now_s > validity.not_after.timestamp() {
            return Err(format!("{self} expired on {}", validity.not_after));
        }
        Ok(())
    }

    /// Checks that the issuer signed this certificate with a strong algorithm.
    pub(super) fn check_signature_algorithm(&self) -> Result<(), String> {
        let fields = self.fields();
        let oid = match SignatureAlgorithm::try_from(&fields.signature_algorithm) {
            Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => parameters.hash_algorithm_oid().to_id_string(),
            _ => fields.signature_algorithm.algorithm.to_id_string(),
        };
        if STRONG_SIGNATURES.contains(&&*oid) {
            return Ok(());
        }
        Err(format!(
            "{self} is signed with {}, which is not supported: have it signed again with SHA-256, SHA-384 \
             or SHA-512 (`openssl x509 -req -sha256`)",
            algorithm_name(&oid)
        ))
    }

    /// Checks that this certificate's key is acceptable for signing other certificates.
    pub(super) fn check_issuer_key(&self) -> Result<(), String> {
        self.check_key(&[RSA, RSASSA_PSS])
    }

    /// Checks that this certificate's key can be used in a handshake. rustls has no signature schemes for
    /// RSASSA-PSS keys.
    pub(super) fn check_handshake_key(&self) -> Result<(), String> {
        self.check_key(&[RSA])
    }

    fn check_key(&self, rsa_types: &[&str]) -> Result<(), String> {
        let fields = self.fields();
        let algorithm = &fields.public_key().algorithm;
        let kind = match &*algorithm.algorithm.to_id_string() {
            ED25519 => return Ok(()),
            EC => match algorithm.parameters.as_ref().filter(|it| it.tag() == Tag::Oid) {
                Some(curve) => match &*Oid::new(curve.data.into()).to_id_string() {
                    curve if CURVES.contains(&curve) => return Ok(()),
                    curve => format!("EC on {}", oid_name(curve)),
                },
                None => "EC with explicit curve parameters".to_owned(),
            },
            oid if rsa_types.contains(&oid) => match self.x509.key_bits() {
                bits if RSA_BITS.contains(&bits) => return Ok(()),
                bits => format!("RSA with {bits} bits"),
            },
            oid => algorithm_name(oid),
        };
        Err(format!(
            "the key of {self} is {kind}, but only {SUPPORTED_KEYS} are supported: issue a certificate for a \
             new key (`openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`)"
        ))
    }

    pub(super) fn has_name_constraints(&self) -> bool {
        !matches!(self.fields().name_constraints(), Ok(None))
    }

    pub(super) fn has_policy_constraints(&self) -> bool {
        !matches!(self.fields().policy_constraints(), Ok(None))
    }

    pub(super) fn constrains_dns_names(&self) -> bool {
        let fields = self.fields();
        let Ok(constraints) = fields.name_constraints() else { return true };
        constraints.is_some_and(|it| {
            let mut subtrees =
                it.value.permitted_subtrees.iter().chain(&it.value.excluded_subtrees).flatten();
            subtrees.any(|subtree| matches!(subtree.base, GeneralName::DNSName(_)))
        })
    }
}

impl Purpose {
    fn name(self) -> &'static str {
        match self {
            Self::Client => "clientAuth",
            Self::Server => "serverAuth",
        }
    }
}

fn algorithm_name(oid: &str) -> String {
    if oid == ED448 { "Ed448".to_owned() } else { oid_name(oid) }
}

/// Quotes, escapes and shortens text from a peer for a log line.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(NAME_CHARS_MAX).collect::<String>())
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "certificate {}", quoted(&distinguished_name(self.fields().subject())))
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
