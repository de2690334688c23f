//! An identity provider's public keys (RFC 7517, RFC 8037) and the signatures that they verify (RFC 7518).

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters,
    RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::TokenError;
use super::object::{Object, WrongType};

/// An identity provider's JSON Web Key Set.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(from = "Document")]
pub struct Jwks(Vec<Jwk>);

#[derive(serde::Deserialize)]
struct Document {
    keys: Vec<Object>,
}

#[derive(Clone, Debug)]
struct Jwk {
    selector: Selector,
    /// An unusable key is kept with the reason, which is logged if a token names it.
    key: Result<Key, &'static str>,
}

/// The fields that identify a key, both in the key itself and in a token's header.
#[derive(Clone, Debug, Default)]
pub(super) struct Selector {
    id: Option<String>,
    thumbprints: [Option<String>; 2],
}

#[derive(Clone, Debug)]
struct Key {
    /// The only algorithm allowed with this key, if it specifies one.
    algorithm: Option<String>,
    public: PublicKey,
}

#[derive(Clone, Debug)]
enum PublicKey {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Curve { curve: &'static Curve, point: Vec<u8> },
}

#[derive(Debug)]
struct Curve {
    name: &'static str,
    algorithm: &'static str,
    coordinate_bytes: usize,
    verifier: &'static dyn VerificationAlgorithm,
}

impl Jwks {
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        // Omit the parser's message: it may quote the document, which could be a secret file configured by
        // mistake.
        serde_json::from_slice(text).map_err(|error| {
            format!("not a JSON Web Key Set (line {}, column {})", error.line(), error.column())
        })
    }

    /// Fails if the set has no usable key.
    pub fn check_usable(&self) -> Result<(), String> {
        if self.0.iter().any(|jwk| jwk.key.is_ok()) {
            return Ok(());
        }
        let cause = self.0.iter().find_map(|jwk| jwk.key.as_ref().err()).unwrap_or(&"the key set is empty");
        Err(format!("no key can verify tokens: {cause}"))
    }

    pub(super) fn verify(
        &self,
        wanted: &Selector,
        algorithm: &str,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        if !RSA.iter().any(|(name, _)| *name == algorithm)
            && !CURVES.iter().any(|it| it.algorithm == algorithm)
        {
            return Err(TokenError::Algorithm);
        }
        let mut rejection = TokenError::UnknownKey;
        for jwk in self.0.iter().filter(|jwk| wanted.selects(&jwk.selector)) {
            let key = jwk.key.as_ref().map_err(|cause| TokenError::UnusableKey(cause));
            match key.and_then(|key| key.verify(algorithm, signed, signature)) {
                Ok(()) => return Ok(()),
                // A signature mismatch is more informative than the error of a key that was not tried.
                Err(cause) if rejection != TokenError::Signature => rejection = cause,
                Err(_) => {}
            }
        }
        Err(rejection)
    }
}

impl From<Document> for Jwks {
    fn from(document: Document) -> Self {
        let jwk = |object: &Object| match Selector::of(object) {
            Ok(selector) => Jwk { selector, key: Key::of(object) },
            Err(_) => Jwk { selector: Selector::default(), key: Err(WRONG_TYPE) },
        };
        Self(document.keys.iter().take(KEYS_MAX).map(jwk).collect())
    }
}

impl Selector {
    pub(super) fn of(object: &Object) -> Result<Self, WrongType> {
        let text = |name| Ok(object.text(name)?.map(str::to_owned));
        Ok(Self { id: text("kid")?, thumbprints: [text("x5t")?, text("x5t#S256")?] })
    }

    /// Kafka: a key must have the id that the token names, but it need not have a thumbprint.
    fn selects(&self, key: &Self) -> bool {
        let mut thumbprints = self.thumbprints.iter().zip(&key.thumbprints);
        (self.id.is_none() || self.id == key.id)
            && thumbprints.all(|(wanted, own)| wanted.is_none() || own.is_none() || wanted == own)
    }
}

impl Key {
    fn of(object: &Object) -> Result<Self, &'static str> {
        let text = |name| object.text(name).map_err(|_| WRONG_TYPE);
        if text("use")?.is_some_and(|usage| usage != "sig") {
            return Err("its `use` is not `sig`");
        }
        let operations = object.list("key_ops").map_err(|_| WRONG_TYPE)?;
        if operations.is_some_and(|operations| !operations.iter().any(|it| it.as_str() == Some("verify"))) {
            return Err("its `key_ops` do not include `verify`");
        }
        let curve = || {
            let name = text("crv")?;
            let curve = CURVES.iter().find(|curve| Some(curve.name) == name);
            curve.ok_or("its curve is none of P-256, P-384, P-521 and Ed25519")
        };
        let public = match text("kty")? {
            Some("RSA") => PublicKey::rsa(object)?,
            Some("EC") if text("crv")? != Some(EDWARDS) => PublicKey::weierstrass(object, curve()?)?,
            Some("OKP") if curve()?.name == EDWARDS => {
                PublicKey::Curve { curve: curve()?, point: bytes(object, "x")? }
            }
            _ => return Err("its type is none of RSA, EC and OKP; shared secrets are not supported"),
        };
        Ok(Self { algorithm: text("alg")?.map(str::to_owned), public })
    }

    fn verify(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> Result<(), TokenError> {
        // RFC 8725, 3.1. Kafka does not check this.
        if self.algorithm.as_ref().is_some_and(|own| own != algorithm) {
            return Err(TokenError::OtherAlgorithm);
        }
        let verified = match &self.public {
            PublicKey::Rsa { n, e } => {
                let (_, parameters) =
                    RSA.iter().find(|(name, _)| *name == algorithm).ok_or(TokenError::OtherAlgorithm)?;
                RsaPublicKeyComponents { n, e }.verify(parameters, signed, signature)
            }
            PublicKey::Curve { curve, point } if curve.algorithm == algorithm => {
                UnparsedPublicKey::new(curve.verifier, point).verify(signed, signature)
            }
            PublicKey::Curve { .. } => return Err(TokenError::OtherAlgorithm),
        };
        verified.map_err(|_| TokenError::Signature)
    }
}

impl PublicKey {
    fn rsa(object: &Object) -> Result<Self, &'static str> {
        let (n, e) = (number(object, "n")?, number(object, "e")?);
        let bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
        if !(2048..=8192).contains(&bits) {
            return Err("its RSA modulus does not have 2048 to 8192 bits");
        }
        Ok(Self::Rsa { n, e })
    }

    fn weierstrass(object: &Object, curve: &'static Curve) -> Result<Self, &'static str> {
        let mut point = vec![UNCOMPRESSED];
        for name in ["x", "y"] {
            let coordinate = number(object, name)?;
            let padding = curve.coordinate_bytes.checked_sub(coordinate.len());
            point.extend(std::iter::repeat_n(0, padding.ok_or("a coordinate is too large for its curve")?));
            point.extend(coordinate);
        }
        Ok(Self::Curve { curve, point })
    }
}

/// Decodes an integer without leading zeros. Providers written in Java add one as a sign byte, and omit those
/// of a small coordinate.
fn number(object: &Object, name: &'static str) -> Result<Vec<u8>, &'static str> {
    Ok(bytes(object, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Decodes base64url. Kafka: padding and the standard alphabet are accepted too.
fn bytes(object: &Object, name: &'static str) -> Result<Vec<u8>, &'static str> {
    let text = object.text(name).map_err(|_| WRONG_TYPE)?.ok_or("one of its numbers is missing")?;
    let text = text.replace(['=', '\r', '\n'], "").replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).map_err(|_| "one of its numbers is not base64")
}

const WRONG_TYPE: &str = "one of its members has the wrong type";
/// Most keys read from a set; no real identity provider has more.
const KEYS_MAX: usize = 1000;
/// The prefix of an uncompressed curve point, which both coordinates follow.
const UNCOMPRESSED: u8 = 4;
const EDWARDS: &str = "Ed25519";

const RSA: &[(&str, &RsaParameters)] = &[
    ("RS256", &RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &RSA_PSS_2048_8192_SHA256),
    ("PS384", &RSA_PSS_2048_8192_SHA384),
    ("PS512", &RSA_PSS_2048_8192_SHA512),
];

const CURVES: &[Curve] = &[
    Curve { name: "P-256", algorithm: "ES256", coordinate_bytes: 32, verifier: &ECDSA_P256_SHA256_FIXED },
    Curve { name: "P-384", algorithm: "ES384", coordinate_bytes: 48, verifier: &ECDSA_P384_SHA384_FIXED },
    Curve { name: "P-521", algorithm: "ES512", coordinate_bytes: 66, verifier: &ECDSA_P521_SHA512_FIXED },
    Curve { name: EDWARDS, algorithm: "EdDSA", coordinate_bytes: 32, verifier: &ED25519 },
];
