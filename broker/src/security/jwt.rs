//! Tokens of an identity provider (RFC 7519), judged by its public keys (RFC 7517).
//!
//! Only signatures by private keys count. A token says how it is signed, and is believed as far as the key that it names is
//! of that kind: neither `none` nor a public key taken for a shared secret gets anybody in.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use crate::config::sasl::OauthBearer;

const BY_RSA: &[(&str, &RsaParameters)] = &[
    ("RS256", &RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &RSA_PSS_2048_8192_SHA256),
    ("PS384", &RSA_PSS_2048_8192_SHA384),
    ("PS512", &RSA_PSS_2048_8192_SHA512),
];
/// Each with its curve.
const BY_CURVE: &[(&str, &str, &dyn VerificationAlgorithm)] =
    &[("ES256", "P-256", &ECDSA_P256_SHA256_FIXED), ("ES384", "P-384", &ECDSA_P384_SHA384_FIXED)];

/// The keys with which an identity provider signs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Jwks(Vec<Jwk>);

#[derive(Clone, Debug, PartialEq)]
struct Jwk {
    id: Option<String>,
    algorithm: Option<String>,
    public: Public,
}

#[derive(Clone, Debug, PartialEq)]
enum Public {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Curve { curve: String, point: Vec<u8> },
}

/// More keys than this are no identity provider's.
const KEYS_MAX: usize = 1000;

impl Jwks {
    /// Keys of other kinds, or for other uses, are passed over.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, String> {
        let set: Value = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        let keys = set.get("keys").and_then(Value::as_array).ok_or("there are no `keys`")?;
        let keys: Vec<_> = keys.iter().take(KEYS_MAX).filter_map(Jwk::of).collect();
        if keys.is_empty() { Err("no key is one that signs tokens".to_owned()) } else { Ok(Self(keys)) }
    }

    /// The claims of a token that one of these keys has signed.
    fn verified(&self, token: &str) -> Result<Map<String, Value>, Unfit> {
        let (signed, signature) = token.rsplit_once('.').ok_or(Unfit::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(Unfit::Malformed)?;
        let header = object(header)?;
        let said = |name: &str| header.get(name).and_then(Value::as_str);
        let algorithm = said("alg").ok_or(Unfit::Malformed)?;
        // What has to be understood and is not.
        if header.contains_key("crit") {
            return Err(Unfit::Malformed);
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| Unfit::Malformed)?;
        let is_named = |key: &&Jwk| said("kid").is_none_or(|id| key.id.as_deref() == Some(id));
        let mut named = self.0.iter().filter(is_named).peekable();
        if named.peek().is_none() {
            return Err(Unfit::UnknownKey);
        }
        if !named.any(|key| key.has_signed(algorithm, signed.as_bytes(), &signature)) {
            return Err(Unfit::Signature);
        }
        object(claims)
    }
}

fn object(part: &str) -> Result<Map<String, Value>, Unfit> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| Unfit::Malformed)?;
    serde_json::from_slice(&bytes).map_err(|_| Unfit::Malformed)
}

impl Jwk {
    fn of(key: &Value) -> Option<Self> {
        let said = |name: &str| key.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(said(name)?).ok();
        if said("use").is_some_and(|it| it != "sig") {
            return None;
        }
        let public = match said("kty")? {
            "RSA" => Public::Rsa { n: bytes("n")?, e: bytes("e")? },
            "EC" => {
                let point = [vec![UNCOMPRESSED], bytes("x")?, bytes("y")?].concat();
                Public::Curve { curve: said("crv")?.to_owned(), point }
            }
            _ => return None,
        };
        Some(Self { id: said("kid").map(str::to_owned), algorithm: said("alg").map(str::to_owned), public })
    }

    fn has_signed(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|own| own != algorithm) {
            return false;
        }
        match &self.public {
            Public::Rsa { n, e } => {
                let known = BY_RSA.iter().find(|(name, _)| *name == algorithm);
                let key = RsaPublicKeyComponents { n, e };
                known.is_some_and(|(_, parameters)| key.verify(parameters, signed, signature).is_ok())
            }
            Public::Curve { curve, point } => {
                let known = BY_CURVE.iter().find(|(name, its, _)| *name == algorithm && its == curve);
                known.is_some_and(|(_, _, how)| {
                    UnparsedPublicKey::new(*how, point).verify(signed, signature).is_ok()
                })
            }
        }
    }
}

/// How a point of a curve begins whose two parts follow.
const UNCOMPRESSED: u8 = 4;

/// Whom a token speaks for, and until when.
#[derive(Debug, PartialEq)]
pub(crate) struct Bearer {
    pub(crate) user: String,
    pub(super) until_ms: i64,
}

/// Why a token is not accepted. For the log: its bearer hears nothing of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfit {
    #[error("it is malformed")]
    Malformed,
    #[error("nobody knows the key that it names")]
    UnknownKey,
    #[error("its signature does not fit")]
    Signature,
    #[error("it has expired, or does not say when it will")]
    Expired,
    #[error("it is not valid yet, or does not say since when")]
    Early,
    #[error("another issuer made it")]
    Issuer,
    #[error("it is for another audience")]
    Audience,
    #[error("it names no user")]
    Nobody,
}

pub(crate) fn judge(token: &str, keys: &Jwks, rules: &OauthBearer, now_ms: i64) -> Result<Bearer, Unfit> {
    let claims = keys.verified(token)?;
    let ms = |name: &str| claims.get(name).and_then(Value::as_f64).map(|seconds| (seconds * 1000.0) as i64);
    let until_ms = ms("exp").filter(|until_ms| now_ms - rules.clock_skew_ms < *until_ms);
    let until_ms = until_ms.ok_or(Unfit::Expired)?;
    let latest_ms = now_ms.saturating_add(rules.clock_skew_ms);
    if ms("iat").is_none_or(|issued_ms| issued_ms > latest_ms) || ms("nbf").is_some_and(|it| it > latest_ms) {
        return Err(Unfit::Early);
    }
    if claims.get("iss").and_then(Value::as_str) != Some(&rules.issuer) {
        return Err(Unfit::Issuer);
    }
    let is_for_us = |one: &Value| one.as_str().is_some_and(|one| rules.audience.iter().any(|it| it == one));
    let is_meant = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(is_for_us),
        Some(one) => is_for_us(one),
        None => false,
    };
    // None: anybody's, and somebody said so.
    if !rules.audience.is_empty() && !is_meant {
        return Err(Unfit::Audience);
    }
    let user = claims.get(&rules.user_claim).and_then(Value::as_str).map(str::trim).unwrap_or_default();
    if user.is_empty() { Err(Unfit::Nobody) } else { Ok(Bearer { user: user.to_owned(), until_ms }) }
}

#[cfg(test)]
mod tests;
