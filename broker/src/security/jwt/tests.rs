//! Tokens that OpenSSL has signed. All are valid from second 1000 to 2000, but for what their names say.

use super::*;

const JWKS: &[u8] = include_bytes!("../../../tests/fixtures/jwt/jwks.json");
const TOKENS: &str = include_str!("../../../tests/fixtures/jwt/tokens.tsv");

fn rules() -> OauthBearer {
    OauthBearer {
        issuer: "https://issuer.example".to_owned(),
        audience: vec!["kafka".to_owned()],
        user_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
        ..OauthBearer::default()
    }
}

fn judged(token: &str, now_s: i64) -> Result<Bearer, Unfit> {
    judge(token, &Jwks::parse(JWKS).unwrap(), &rules(), now_s * 1000)
}

#[test]
fn tokens_are_judged() {
    for (name, token) in TOKENS.lines().map(|line| line.split_once('\t').unwrap()) {
        let judged = judged(token, 1500);
        if name.starts_with("good") {
            assert_eq!(judged, Ok(Bearer { user: "alice".to_owned(), until_ms: 2_000_000 }), "{name}");
        } else {
            assert_eq!(format!("{:?}", judged.unwrap_err()), name);
        }
    }
}

#[test]
fn clocks_may_be_off_a_little_and_nobody_can_change_a_token() {
    let good = TOKENS.lines().next().unwrap().split_once('\t').unwrap().1;
    for (now_s, is_good) in [(969, false), (971, true), (2029, true), (2031, false)] {
        assert_eq!(judged(good, now_s).is_ok(), is_good, "{now_s}");
    }
    for at in 0..good.len() {
        let mut bytes = good.as_bytes().to_vec();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(bytes).unwrap();
        // Some bits of the last character stand for nothing.
        assert!(judged(&changed, 1500).is_err(), "{at}");
    }
    for bad in ["", ".", "..", "a.b.c", "....", "e30.e30."] {
        assert!(judged(bad, 1500).is_err(), "{bad}");
    }
}

#[test]
fn other_keys_are_passed_over() {
    for bad in [
        "",
        "{}",
        "[]",
        r#"{"keys":[]}"#,
        r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#,
        r#"{"keys":[{"kty":"RSA"}]}"#,
    ] {
        assert!(Jwks::parse(bad.as_bytes()).is_err(), "{bad}");
    }
}
