//! The PLAIN mechanism (RFC 4616): user name and password in clear text.

use aws_lc_rs::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use super::Mechanism;
use super::settings::{Sasl, Users};
use super::step::{AuthFailure, Authenticated};

impl Sasl {
    /// Whether the listener would accept this password with PLAIN.
    pub fn has_plain_password(&self, user: &str, password: &str) -> bool {
        self.mechanisms.contains(&Mechanism::Plain) && verify(&response(user, password), &self.users).is_ok()
    }
}

/// Builds a client's initial response, with an empty authorization id.
pub(crate) fn response(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}

/// Verifies a client's response. The messages are Kafka's, and do not distinguish an unknown user from a
/// wrong password.
pub(super) fn verify(response: &[u8], users: &Users) -> Result<Authenticated, AuthFailure> {
    let text = std::str::from_utf8(response).map_err(|_| AuthFailure::generic())?;
    let parts: Vec<&str> = text.split('\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        let message = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
        return Err(AuthFailure::with_message(message));
    };
    if user.is_empty() {
        return Err(AuthFailure::with_message("Authentication failed: username not specified"));
    }
    if password.is_empty() {
        return Err(AuthFailure::with_message("Authentication failed: password not specified"));
    }
    let known = users.get(user).and_then(|it| it.0.as_deref());
    // Compare fixed-length digests even for an unknown user, so that timing reveals nothing.
    let [given, expected] = [password, known.unwrap_or_default()].map(|it| digest(&SHA256, it.as_bytes()));
    let is_same = bool::from(given.as_ref().ct_eq(expected.as_ref()));
    if !is_same || known.is_none() {
        // An unknown name is not logged: it may be a password in the wrong field.
        let cause = known.map_or("no such user".to_owned(), |_| format!("wrong password for {user}"));
        let message = "Authentication failed: Invalid username or password".to_owned();
        return Err(AuthFailure { message: Some(message), cause: Some(cause) });
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err(AuthFailure::with_message(AUTHORIZATION_ID_MISMATCH));
    }
    Ok(Authenticated::user(user))
}

pub(super) const AUTHORIZATION_ID_MISMATCH: &str =
    "Authentication failed: Client requested an authorization id that is different from username";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret;

    #[test]
    fn only_the_correct_password_authenticates() {
        let users = Users::from([("alice".to_owned(), Secret(Some("p\u{e4}ss".to_owned())))]);
        let verify = |response: &[u8]| verify(response, &users);
        assert_eq!(verify(&response("alice", "p\u{e4}ss")).unwrap(), Authenticated::user("alice"));
        assert_eq!(verify("alice\0alice\0p\u{e4}ss".as_bytes()).unwrap(), Authenticated::user("alice"));
        let error_message = |response: &[u8]| verify(response).unwrap_err().message;
        let wrong = error_message(&response("alice", "pass"));
        assert_eq!(wrong.as_deref(), Some("Authentication failed: Invalid username or password"));
        assert_eq!(
            error_message(&response("bob", "p\u{e4}ss")),
            wrong,
            "an unknown user gets the same message"
        );
        assert_eq!(
            error_message("bob\0alice\0p\u{e4}ss".as_bytes()).as_deref(),
            Some(AUTHORIZATION_ID_MISMATCH)
        );
        assert!(
            error_message(&response("alice", "")).is_some() && error_message(&response("", "x")).is_some()
        );
        for odd in [&b""[..], b"alice", b"\0alice\0x\0", b"\0\xff\0x"] {
            assert!(verify(odd).is_err());
        }
    }
}
