//! The OAUTHBEARER mechanism (RFC 7628). A client authenticates as the user named in a token from the
//! identity provider.

use super::exchange::{Known, Refused, Shown, Step};
use super::jwt::{self, Unfit};

/// Separates the parts of a message. Sent alone, it acknowledges the server's error challenge.
const SEPARATOR: char = '\u{1}';
/// Kafka: the error challenge, after which the exchange has one more step.
const REFUSED: &str = "{\"status\":\"invalid_token\"}";

#[derive(Clone, Debug, Default)]
pub(crate) struct Server {
    pub(super) is_refused: bool,
}

pub(super) fn response(token: &str) -> Vec<u8> {
    format!("n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}{SEPARATOR}").into_bytes()
}

impl Server {
    pub(super) fn step(&mut self, message: &[u8], known: &Known<'_>) -> Result<Step, Refused> {
        if self.is_refused {
            return Err(Refused::because(REFUSED));
        }
        let text = std::str::from_utf8(message).map_err(|_| Refused::plainly())?;
        let (authorize, token) = parse(text).ok_or_else(Refused::plainly)?;
        let rules = known.sasl.oauthbearer.as_ref().ok_or_else(Refused::plainly)?;
        // Without keys every token is rejected.
        let judged = known.jwks.ok_or(Unfit::NoKeys);
        let bearer = match judged.and_then(|keys| jwt::judge(token, keys, rules, known.now_ms)) {
            Ok(bearer) => bearer,
            Err(why) => {
                (known.unfit)(why);
                self.is_refused = true;
                return Ok(Step::GoesOn(REFUSED.into()));
            }
        };
        if !authorize.is_empty() && authorize != bearer.user {
            let message = format!(
                "Authentication failed: Client requested an authorization id ({authorize}) that is different from the token's \
                 principal name ({})",
                bearer.user
            );
            let cause = format!("the authorization id differs from the token's user {}", bearer.user);
            return Err(Refused { message: Some(message), cause: Some(cause) });
        }
        Ok(Step::Done(
            Vec::new(),
            Shown { user: bearer.user, by_token: false, until_ms: Some(bearer.until_ms) },
        ))
    }
}

/// Parses the initial response into the authorization id and the token.
fn parse(text: &str) -> Option<(&str, &str)> {
    let (header, pairs) = text.split_once(SEPARATOR)?;
    let authorize = header.strip_prefix("n,")?.strip_suffix(',')?;
    let authorize = if authorize.is_empty() { "" } else { authorize.strip_prefix("a=")? };
    let pairs = pairs.strip_suffix(SEPARATOR)?;
    let value = pairs.split(SEPARATOR).find_map(|pair| pair.strip_prefix("auth="))?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (authorize, token.trim_start()))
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
