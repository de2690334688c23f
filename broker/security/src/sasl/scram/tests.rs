//! Tests the client and the server against the RFC and against each other.

use bytes::Bytes;
use cluster::metadata::Security;
use protocol::messages::UserScramCredentialRecord;

use super::*;
use crate::sasl::settings::Sasl;
use crate::sasl::step::{AuthContext, AuthFailure, Authenticated, Step};
use crate::secret::Secret;

const SALT: &[u8] = b"[m\x99h\x9d\x12\x35\x8e\xec\xa0\x4b\x14\x12\x36\xfa\x81";

fn security(users: &[(&str, Hash, &str)]) -> Security {
    let mut security = Security::default();
    for (name, hash, password) in users {
        let iterations = ITERATIONS_MIN.try_into().unwrap();
        let it = Credential::from_password(*hash, password, Bytes::from_static(SALT), iterations);
        let record = UserScramCredentialRecord {
            name: (*name).to_owned(),
            mechanism: hash.code(),
            salt: it.salt,
            stored_key: it.stored_key,
            server_key: it.server_key,
            iterations: it.iterations.cast_signed(),
        };
        security.scram.insert(((*name).to_owned(), hash.code()), record);
    }
    security
}

fn step(server: &mut Server, message: &[u8], security: &Security, nonce: &str) -> Result<Step, AuthFailure> {
    let sasl = Sasl::default();
    server.step(
        message,
        &AuthContext {
            sasl: &sasl,
            security,
            token: &|_, _| None,
            jwks: None,
            on_invalid_token: &|_| {},
            now_ms: 0,
            nonce,
        },
    )
}

/// Runs a complete exchange; `None` if it fails.
fn authenticate(hash: Hash, security: &Security, user: &str, password: &str) -> Option<Authenticated> {
    let mut client = Client::new(hash, user, Secret(Some(password.to_owned())), false, "fyko+d2l".to_owned());
    let mut server = Server::new(hash);
    let Ok(Step::Continue(challenge)) = step(&mut server, &client.first(), security, "3rfcNHYJY1Z") else {
        panic!("the first step never fails");
    };
    let proof = client.step(&challenge, &salted_password).unwrap().unwrap();
    match step(&mut server, &proof, security, "") {
        Ok(Step::Done(signature, identity)) => {
            assert_eq!(
                client.step(&signature, &salted_password),
                Ok(None),
                "the server's signature is valid"
            );
            Some(identity)
        }
        failure => {
            assert_eq!(failure.unwrap_err().message, None, "the client does not learn why");
            None
        }
    }
}

/// RFC 7677, section 3.
#[test]
fn both_sides_match_the_rfc_example() {
    let first = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    let proof = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                 p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    let signature = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    let password = Secret(Some("pencil".to_owned()));
    let mut client = Client::new(Hash::Sha256, "user", password, false, "rOprNGfwEbeRWgbNEkqO".to_owned());
    assert_eq!(client.first(), first.as_bytes());
    assert_eq!(client.step(challenge.as_bytes(), &salted_password).unwrap().unwrap(), proof.as_bytes());
    assert_eq!(client.step(signature.as_bytes(), &salted_password), Ok(None));

    let security = security(&[("user", Hash::Sha256, "pencil")]);
    let mut server = Server::new(Hash::Sha256);
    let challenged = step(&mut server, first.as_bytes(), &security, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    assert_eq!(challenged, Ok(Step::Continue(challenge.into())));
    let done = step(&mut server, proof.as_bytes(), &security, "");
    assert_eq!(done, Ok(Step::Done(signature.into(), Authenticated::user("user"))));
}

#[test]
fn only_the_correct_password_authenticates() {
    for hash in [Hash::Sha256, Hash::Sha512] {
        let security = security(&[("a=b,c", hash, "pass"), ("bob", hash, "word")]);
        assert_eq!(authenticate(hash, &security, "a=b,c", "pass"), Some(Authenticated::user("a=b,c")));
        for (user, password) in [("a=b,c", "word"), ("nobody", "pass"), ("bob", "")] {
            assert_eq!(authenticate(hash, &security, user, password), None);
        }
    }
    let other = security(&[("bob", Hash::Sha512, "word")]);
    assert_eq!(
        authenticate(Hash::Sha256, &other, "bob", "word"),
        None,
        "the user has a credential only for the other mechanism"
    );
}

#[test]
fn unknown_user_gets_a_plausible_challenge() {
    let security = security(&[("alice", Hash::Sha256, "x")]);
    let challenge_for = |user: &str, nonce: &str| {
        let first = format!("n,,n={user},r=abc");
        match step(&mut Server::new(Hash::Sha256), first.as_bytes(), &security, nonce) {
            Ok(Step::Continue(challenge)) => String::from_utf8(challenge).unwrap(),
            other => panic!("{other:?}"),
        }
    };
    let (known, unknown) = (challenge_for("alice", "n"), challenge_for("eve", "n"));
    assert_eq!(known.len(), unknown.len());
    assert_eq!(unknown, challenge_for("eve", "n"), "the same salt every time");
    assert_ne!(unknown, challenge_for("mallory", "n"));
}

#[test]
fn hostile_messages_are_rejected() {
    let security = security(&[("user", Hash::Sha256, "pencil")]);
    for bad in ["", "y,,n=user,r=x", "n,a=other,n=user,r=x", "c=biws,r=x,p=AAAA"] {
        assert!(step(&mut Server::new(Hash::Sha256), bad.as_bytes(), &security, "s").is_err(), "{bad}");
    }
    for bad in
        ["c=biws,r=xs", "c=biws,r=x,p=AAAA", "c=biws,r=xs,p=", "c=biws,r=xs,p=AAAA", "c=eSws,r=xs,p=AAAA"]
    {
        let mut server = Server::new(Hash::Sha256);
        step(&mut server, b"n,,n=user,r=x", &security, "s").unwrap();
        assert_eq!(step(&mut server, bad.as_bytes(), &security, ""), Err(AuthFailure::generic()), "{bad}");
    }
    let client = || Client::new(Hash::Sha256, "u", Secret(Some("p".to_owned())), false, "mine".to_owned());
    for bad in [
        "r=mine,s=AAAA,i=4096",
        "r=other,s=AAAA,i=4096",
        "r=mine1,s=AAAA,i=4095",
        "r=mine1,s=AAAA,i=2000000000",
        "r=mine1,s=?,i=4096",
        "e=other-error",
    ] {
        assert!(client().step(bad.as_bytes(), &salted_password).is_err(), "{bad}");
    }
    let mut client = client();
    client.step(b"r=mine1,s=AAAA,i=4096", &salted_password).unwrap();
    assert!(client.step(b"v=AAAA", &salted_password).is_err(), "the server's signature is invalid");
}
