//! The OAUTHBEARER mechanism (RFC 7628). A client authenticates as the user named in a token from the
//! identity provider.

use super::jwt::{self, TokenError};
use super::step::{AuthContext, AuthFailure, Authenticated, Step};

/// Separates the parts of a message. Sent alone, it acknowledges the server's error challenge.
const SEPARATOR: char = '\u{1}';
/// Kafka: the error challenge, after which the exchange has one more step.
const INVALID_TOKEN: &str = "{\"status\":\"invalid_token\"}";

#[derive(Clone, Debug, Default)]
pub struct Server {
    pub(super) is_rejected: bool,
}

pub(super) fn response(token: &str) -> Vec<u8> {
    format!("n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}{SEPARATOR}").into_bytes()
}

impl Server {
    pub(super) fn step(&mut self, message: &[u8], context: &AuthContext<'_>) -> Result<Step, AuthFailure> {
        if self.is_rejected {
            return Err(AuthFailure::with_message(INVALID_TOKEN));
        }
        let text = std::str::from_utf8(message).map_err(|_| AuthFailure::generic())?;
        let (authorization_id, token) = parse(text).ok_or_else(AuthFailure::generic)?;
        let config = context.sasl.oauthbearer.as_ref().ok_or_else(AuthFailure::generic)?;
        // Without keys every token is rejected.
        let loaded_keys = context.jwks.ok_or(TokenError::NoKeys);
        let bearer = match loaded_keys.and_then(|keys| jwt::validate(token, keys, config, context.now_ms)) {
            Ok(bearer) => bearer,
            Err(why) => {
                (context.on_invalid_token)(why);
                self.is_rejected = true;
                return Ok(Step::Continue(INVALID_TOKEN.into()));
            }
        };
        if !authorization_id.is_empty() && authorization_id != bearer.user {
            let message = format!(
                "Authentication failed: Client requested an authorization id ({authorization_id}) that is different from the token's \
                 principal name ({})",
                bearer.user
            );
            let cause = format!("the authorization id differs from the token's user {}", bearer.user);
            return Err(AuthFailure { message: Some(message), cause: Some(cause) });
        }
        Ok(Step::Done(
            Vec::new(),
            Authenticated {
                user: bearer.user,
                groups: bearer.groups,
                by_token: false,
                expires_ms: Some(bearer.expires_ms),
            },
        ))
    }
}

/// Parses the initial response into the authorization id and the token.
fn parse(text: &str) -> Option<(&str, &str)> {
    let (header, pairs) = text.split_once(SEPARATOR)?;
    let authorization_id = header.strip_prefix("n,")?.strip_suffix(',')?;
    let authorization_id =
        if authorization_id.is_empty() { "" } else { authorization_id.strip_prefix("a=")? };
    let pairs = pairs.strip_suffix(SEPARATOR)?;
    let value = pairs.split(SEPARATOR).find_map(|pair| pair.strip_prefix("auth="))?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (authorization_id, token.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_found_in_messages() {
        assert_eq!(parse(std::str::from_utf8(&response("a.b.c")).unwrap()), Some(("", "a.b.c")));
        assert_eq!(parse("n,a=bob,\u{1}ext=1\u{1}auth=bearer  x\u{1}\u{1}"), Some(("bob", "x")));
        for bad in [
            "",
            "\u{1}",
            "n,,\u{1}\u{1}",
            "y,,\u{1}auth=Bearer x\u{1}\u{1}",
            "n,,\u{1}auth=Basic x\u{1}\u{1}",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
