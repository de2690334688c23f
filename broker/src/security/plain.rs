//! The PLAIN mechanism (RFC 4616): user name and password in clear text.

use aws_lc_rs::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use super::exchange::{Refused, Shown};
use crate::config::sasl::Users;

/// Builds a client's initial response, with an empty authorization id.
pub(crate) fn response(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}

/// Verifies a client's response. The messages are Kafka's, and do not distinguish an unknown user from a
/// wrong password.
pub(super) fn judge(response: &[u8], users: &Users) -> Result<Shown, Refused> {
    let text = std::str::from_utf8(response).map_err(|_| Refused::plainly())?;
    let parts: Vec<&str> = text.split('\0').collect();
    let [authorize, user, password] = parts[..] else {
        let message = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
        return Err(Refused::because(message));
    };
    if user.is_empty() {
        return Err(Refused::because("Authentication failed: username not specified"));
    }
    if password.is_empty() {
        return Err(Refused::because("Authentication failed: password not specified"));
    }
    let known = users.get(user).and_then(|it| it.0.as_deref());
    // Compare fixed-length digests even for an unknown user, so that timing reveals nothing.
    let [said, kept] = [password, known.unwrap_or_default()].map(|it| digest(&SHA256, it.as_bytes()));
    let is_same = bool::from(said.as_ref().ct_eq(kept.as_ref()));
    if !is_same || known.is_none() {
        // An unknown name is not logged: it may be a password in the wrong field.
        let cause = known.map_or("no such user".to_owned(), |_| format!("wrong password for {user}"));
        let message = "Authentication failed: Invalid username or password".to_owned();
        return Err(Refused { message: Some(message), cause: Some(cause) });
    }
    if !authorize.is_empty() && authorize != user {
        return Err(Refused::because(OTHER_AUTHORIZATION));
    }
    Ok(Shown::user(user))
}

pub(super) const OTHER_AUTHORIZATION: &str =
    "Authentication failed: Client requested an authorization id that is different from username";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::settings::Secret;

    #[test]
    fn who_knows_the_password_is_in() {
        let users = Users::from([("alice".to_owned(), Secret(Some("p\u{e4}ss".to_owned())))]);
        let judge = |response: &[u8]| judge(response, &users);
        assert_eq!(judge(&response("alice", "p\u{e4}ss")).unwrap(), Shown::user("alice"));
        assert_eq!(judge("alice\0alice\0p\u{e4}ss".as_bytes()).unwrap(), Shown::user("alice"));
        let told = |response: &[u8]| judge(response).unwrap_err().message;
        let wrong = told(&response("alice", "pass"));
        assert_eq!(wrong.as_deref(), Some("Authentication failed: Invalid username or password"));
        assert_eq!(told(&response("bob", "p\u{e4}ss")), wrong, "an unknown user gets the same message");
        assert_eq!(told("bob\0alice\0p\u{e4}ss".as_bytes()).as_deref(), Some(OTHER_AUTHORIZATION));
        assert!(told(&response("alice", "")).is_some() && told(&response("", "x")).is_some());
        for odd in [&b""[..], b"alice", b"\0alice\0x\0", b"\0\xff\0x"] {
            assert!(judge(odd).is_err());
        }
    }
}
