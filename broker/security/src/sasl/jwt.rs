//! Validates an identity provider's JSON Web Tokens (RFC 7519) against its public keys (RFC 7517).
//!
//! Only asymmetric signatures are accepted. A token's `alg` must match the type of the key that it names, so
//! neither `none` nor a public key used as an HMAC secret can authenticate a client.
//!
//! The signatures are verified by AWS-LC. The `jsonwebtoken` crate is not used, because it differs from
//! Kafka: it lacks ES512, accepts a list as the issuer, and ignores a key's `use` and `key_ops`. It also
//! reads the system clock.

mod groups;
mod keys;
mod object;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster::access::{UserGroups, UserGroupsError};
use serde_json::Value;

use super::groups_claim::GroupsClaim;
use super::settings::OauthBearer;
pub use keys::Jwks;
use keys::Selector;
use object::{Object, WrongType};

/// The user, groups and expiry time of a valid token.
#[derive(Debug, PartialEq)]
pub(crate) struct Bearer {
    pub(crate) user: String,
    pub(super) groups: UserGroups,
    pub(super) expires_ms: i64,
}

/// Why a token is rejected. It is logged, but never sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is malformed")]
    Malformed,
    #[error("the token's claim or header `{0}` has an invalid type or value")]
    Invalid(&'static str),
    #[error(
        "the token's algorithm is none of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512 \
         and EdDSA"
    )]
    Algorithm,
    #[error("the identity provider's keys could not be loaded")]
    NoKeys,
    #[error("the token's signing key is not in the identity provider's key set")]
    UnknownKey,
    #[error("the token's signing key cannot be used: {0}")]
    UnusableKey(&'static str),
    #[error("the token's signing key is for another algorithm")]
    OtherAlgorithm,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token has expired, or has no `exp` claim")]
    Expired,
    #[error("the token is not valid yet, or has no `iat` claim")]
    NotYetValid,
    #[error("the token is from another issuer")]
    Issuer,
    #[error("the token is for another audience")]
    Audience,
    #[error("the token has no user name in the configured claim")]
    NoUser,
    #[error("the token's groups claim is neither a string nor a list of strings")]
    MalformedGroups,
    #[error("the identity provider left the groups out of the token, as it does if there are too many")]
    OmittedGroups,
    #[error("the token's groups cannot be used: {0}")]
    UnusableGroups(UserGroupsError),
}

impl From<WrongType> for TokenError {
    fn from(WrongType(member): WrongType) -> Self {
        Self::Invalid(member)
    }
}

pub(crate) fn validate(
    token: &str,
    keys: &Jwks,
    config: &OauthBearer,
    now_ms: i64,
) -> Result<Bearer, TokenError> {
    let claims = verified_claims(token, keys)?;
    let expires_ms = expiry_ms(&claims, config.clock_skew_ms, now_ms)?;
    if claims.text("iss")? != Some(&config.issuer) && !config.allows_any_issuer {
        return Err(TokenError::Issuer);
    }
    // An empty list means that any audience was explicitly allowed.
    if !config.audience.is_empty()
        && !audience(&claims)?.iter().any(|it| config.audience.iter().any(|own| own == it))
    {
        return Err(TokenError::Audience);
    }
    // RFC 7519, 4.1: these must be strings, whether or not they are used.
    claims.text("sub")?;
    claims.text("jti")?;
    let user = claims.get(&config.user_claim).and_then(Value::as_str).unwrap_or_default();
    // Kafka: Java trims only ASCII, so `admin` followed by a no-break space is a different user from `admin`.
    let user = user.trim_matches(|char| char <= ' ');
    if user.is_empty() {
        return Err(TokenError::NoUser);
    }
    let groups =
        config.groups_claim.as_ref().map_or(Ok(UserGroups::None), |claim| groups::read(claim, &claims))?;
    Ok(Bearer { user: user.to_owned(), groups, expires_ms })
}

/// Reads the groups of a token. They count only once a listener has accepted it.
pub fn unverified_groups(token: &str, claim: &GroupsClaim) -> Result<UserGroups, TokenError> {
    groups::read(claim, &decode(token.split('.').nth(1).ok_or(TokenError::Malformed)?)?)
}

/// Verifies the token's signature with one of the keys and returns its claims (RFC 7515, 5.2).
fn verified_claims(token: &str, keys: &Jwks) -> Result<Object, TokenError> {
    let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
    let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
    let header = decode(header)?;
    // Critical extensions, unencoded payloads (RFC 7797) and nested tokens are not supported.
    if header.list("crit")?.is_some_and(|extensions| !extensions.is_empty()) {
        return Err(TokenError::Invalid("crit"));
    }
    if header.get("b64").is_some_and(|is_encoded| is_encoded.as_bool() != Some(true)) {
        return Err(TokenError::Invalid("b64"));
    }
    let is_nested = |kind: &str| ["jwt", "application/jwt"].iter().any(|it| it.eq_ignore_ascii_case(kind));
    if header.text("cty")?.is_some_and(is_nested) {
        return Err(TokenError::Invalid("cty"));
    }
    let algorithm = header.text("alg")?.ok_or(TokenError::Malformed)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenError::Malformed)?;
    keys.verify(&Selector::of(&header)?, algorithm, signed.as_bytes(), &signature)?;
    decode(claims)
}

fn decode(part: &str) -> Result<Object, TokenError> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&bytes).map_err(|_| TokenError::Malformed)
}

/// Checks that the token is valid now, and returns its expiry time.
fn expiry_ms(claims: &Object, skew_ms: i64, now_ms: i64) -> Result<i64, TokenError> {
    let expires_ms = claims.time_ms("exp")?.filter(|expires_ms| now_ms.saturating_sub(skew_ms) < *expires_ms);
    let expires_ms = expires_ms.ok_or(TokenError::Expired)?;
    // Kafka: `iat` is required, but not compared with the clock.
    if !(0..=expires_ms).contains(&claims.time_ms("iat")?.ok_or(TokenError::NotYetValid)?) {
        return Err(TokenError::Invalid("iat"));
    }
    let latest_ms = now_ms.saturating_add(skew_ms).min(expires_ms);
    if claims.time_ms("nbf")?.is_some_and(|from_ms| from_ms > latest_ms) {
        return Err(TokenError::NotYetValid);
    }
    Ok(expires_ms)
}

fn audience(claims: &Object) -> Result<Vec<&str>, TokenError> {
    let all = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().filter(|one| !one.is_null()).collect(),
        one => Vec::from_iter(one),
    };
    all.into_iter().map(|one| one.as_str().ok_or(TokenError::Invalid("aud"))).collect()
}

#[cfg(test)]
mod tests;
