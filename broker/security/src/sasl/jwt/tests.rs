//! The fixture tokens were signed with OpenSSL. Each is valid from second 1000 to 2000, except for the defect
//! in its name.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING,
    EcdsaKeyPair, Ed25519KeyPair, KeyPair,
};
use base64::engine::general_purpose::STANDARD;
use json::testing::{RESERVED_KEY, stack_overflow};
use serde_json::json;

use super::*;

const JWKS: &[u8] = include_bytes!("../../../../tests/fixtures/jwt/jwks.json");
const TOKENS: &str = include_str!("../../../../tests/fixtures/jwt/tokens.tsv");

fn config() -> OauthBearer {
    OauthBearer {
        issuer: "https://issuer.example".to_owned(),
        audience: vec!["kafka".to_owned()],
        user_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
        ..OauthBearer::default()
    }
}

fn validated(token: &str, now_s: i64) -> Result<Bearer, TokenError> {
    validate(token, &Jwks::parse(JWKS).unwrap(), &config(), now_s * 1000)
}

#[test]
fn fixture_tokens_have_the_expected_results() {
    for (name, token) in TOKENS.lines().map(|line| line.split_once('\t').unwrap()) {
        let validated = validated(token, 1500);
        if name.starts_with("good") {
            assert_eq!(
                validated,
                Ok(Bearer { user: "alice".to_owned(), groups: UserGroups::None, expires_ms: 2_000_000 }),
                "{name}"
            );
        } else {
            assert_eq!(format!("{:?}", validated.unwrap_err()), name);
        }
    }
}

#[test]
fn clock_skew_is_tolerated_and_tampering_is_detected() {
    let good = TOKENS.lines().next().unwrap().split_once('\t').unwrap().1;
    for (now_s, is_good) in [(900, true), (2029, true), (2031, false)] {
        assert_eq!(validated(good, now_s).is_ok(), is_good, "{now_s}");
    }
    let (_, from_1900) = TOKENS.rsplit_once("NotYetValid\t").unwrap();
    for (now_s, is_good) in [(1869, false), (1871, true)] {
        assert_eq!(validated(from_1900.lines().next().unwrap(), now_s).is_ok(), is_good, "{now_s}");
    }
    for at in 0..good.len() {
        let mut bytes = good.as_bytes().to_vec();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(bytes).unwrap();
        // This includes the last character, which has some unused bits.
        assert!(validated(&changed, 1500).is_err(), "{at}");
    }
    for bad in ["", ".", "..", "a.b.c", "....", "e30.e30."] {
        assert!(validated(bad, 1500).is_err(), "{bad}");
    }
}

#[test]
fn an_object_is_no_algorithm_whatever_its_key() {
    let error = |object: &str| {
        let header = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":{object}}}"#));
        validated(&format!("{header}.e30.c2ln"), 1500).unwrap_err()
    };
    assert_eq!(error(&json!({RESERVED_KEY: r#""RS256""#}).to_string()), TokenError::Invalid("alg"));
    assert_eq!(error(&stack_overflow()), TokenError::Invalid("alg"));
}

#[test]
fn key_sets_without_a_usable_key_are_rejected() {
    for bad in [
        "",
        "{}",
        "[]",
        r#"{"keys":[]}"#,
        r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#,
        r#"{"keys":[{"kty":"RSA"}]}"#,
    ] {
        assert!(Jwks::parse(bad.as_bytes()).and_then(|keys| keys.check_usable()).is_err(), "{bad}");
    }
}

/// Generates a key pair. Returns the public key as a JWK, and the signature of `signed`.
fn sign(algorithm: &str, signed: &str) -> (Value, Vec<u8>) {
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let (curve, signing) = match algorithm {
        "ES256" => ("P-256", &ECDSA_P256_SHA256_FIXED_SIGNING),
        "ES384" => ("P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
        "ES512" => ("P-521", &ECDSA_P521_SHA512_FIXED_SIGNING),
        _ => {
            let pair = Ed25519KeyPair::generate().unwrap();
            let key = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key().as_ref())});
            return (key, pair.sign(signed.as_bytes()).as_ref().to_vec());
        }
    };
    let pair = EcdsaKeyPair::generate(signing).unwrap();
    let point = &pair.public_key().as_ref()[1..];
    let (x, y) = point.split_at(point.len() / 2);
    let key = json!({"kty": "EC", "crv": curve, "x": encode(x), "y": encode(y)});
    (key, pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap().as_ref().to_vec())
}

/// Merges `changes` into `base` as text, so that it can contain duplicate members.
fn changed(mut base: Value, changes: &str) -> String {
    base.as_object_mut().unwrap().retain(|name, _| !changes.contains(&format!("\"{name}\":")));
    let texts = [base.to_string(), changes.to_owned()];
    let members = texts.iter().map(|text| &text[1..text.len() - 1]).filter(|it| !it.is_empty());
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

#[test]
fn keys_headers_and_claims_are_validated_as_in_kafka() {
    let table = include_str!("../../../../tests/fixtures/jwt/kafka_results.tsv");
    let config = OauthBearer { issuer: "issuer".to_owned(), ..config() };
    let rows: Vec<_> = table.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(rows.len() > 100, "the table is incomplete");
    for row in rows {
        let columns: Vec<_> = row.split('\t').collect();
        let [algorithm, key, header, claims, .., expected] = columns[..] else { panic!("{row}") };
        let valid =
            json!({"iss": "issuer", "aud": "kafka", "sub": "alice", "iat": 1000, "exp": 4_000_000_000u32});
        let parts = [changed(json!({"alg": algorithm}), header), changed(valid, claims)];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
        let (public, signature) = sign(algorithm, &signed);
        let keys = Jwks::parse(format!(r#"{{"keys":[{}]}}"#, changed(public, key)).as_bytes()).unwrap();
        let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature));
        let user = validate(&token, &keys, &config, 1_800_000_000_000).ok().map(|bearer| bearer.user);
        assert_eq!(user, serde_json::from_str::<Option<String>>(expected).unwrap(), "{row}");
    }
}

#[test]
fn numbers_of_keys_may_have_leading_zeros_and_padding() {
    let mut set: Value = serde_json::from_slice(JWKS).unwrap();
    for key in set["keys"].as_array_mut().unwrap() {
        for name in ["n", "e", "x", "y"] {
            let Some(number) = key[name].as_str() else { continue };
            key[name] = STANDARD.encode([vec![0], URL_SAFE_NO_PAD.decode(number).unwrap()].concat()).into();
        }
    }
    let keys = Jwks::parse(set.to_string().as_bytes()).unwrap();
    for line in TOKENS.lines().filter(|line| line.starts_with("good")) {
        assert!(validate(line.split_once('\t').unwrap().1, &keys, &config(), 1_500_000).is_ok(), "{line}");
    }
}

#[test]
fn groups_are_read_completely_or_the_token_is_rejected() {
    use TokenError::{MalformedGroups, OmittedGroups, UnusableGroups};
    let numbered = |count: usize| (0..count).map(|it| it.to_string()).collect::<Vec<_>>();
    let joined = |count: usize| numbered(count).chunks(64).map(|it| it.join(",")).collect::<Vec<_>>();
    for (claim, claims, expected) in [
        ("groups", json!({"groups": ["a", "/b c", "a"]}), Ok(2)),
        ("groups", json!({"groups": "Domain Users"}), Ok(1)),
        ("groups", json!({"groups": []}), Ok(0)),
        ("groups", json!({"groups": null, "roles": 1}), Ok(0)),
        ("groups", json!({"groups": numbered(256)}), Ok(256)),
        ("a.b.roles", json!({"a": {"b": {"roles": ["x"]}}}), Ok(1)),
        ("a.b.roles", json!({"a": {}}), Ok(0)),
        ("https://a.example/groups", json!({"https://a.example/groups": ["x"]}), Ok(1)),
        ("roles", json!({"roles": ["x"], "hasgroups": true, "_claim_names": {"groups": "src1"}}), Ok(1)),
        ("groups", json!({"groups": numbered(257)}), Err(UnusableGroups(UserGroupsError::TooMany))),
        ("groups", json!({"groups": joined(2048)}), Ok(32)),
        ("groups", json!({"groups": joined(2112)}), Err(UnusableGroups(UserGroupsError::TooManyParts))),
        ("groups", json!({"groups": ["a", ""]}), Err(UnusableGroups(UserGroupsError::InvalidName))),
        ("groups", json!({"groups": ["a".repeat(513)]}), Err(UnusableGroups(UserGroupsError::InvalidName))),
        ("groups", json!({"groups": ["a", 7]}), Err(MalformedGroups)),
        ("groups", json!({"groups": {"a": true}}), Err(MalformedGroups)),
        ("a.roles", json!({"a": [{"roles": ["x"]}]}), Err(MalformedGroups)),
        ("groups", json!({"_claim_names": {"groups": "src1"}}), Err(OmittedGroups)),
        ("groups", json!({"hasgroups": true}), Err(OmittedGroups)),
        ("$.groups", json!({"hasgroups": true}), Err(OmittedGroups)),
        ("a.roles", json!({"_claim_names": {"a": "src1"}}), Err(OmittedGroups)),
        ("a.roles", json!({"_claim_names": {"a.roles": "src1"}}), Err(OmittedGroups)),
        ("a.roles", json!({"a.roles": "x", "_claim_names": {"a": "src1"}}), Ok(1)),
        ("$groups", json!({"$groups": "x"}), Ok(1)),
        ("$.groups", json!({}), Ok(0)),
        ("$.cognito:groups[*]", json!({"cognito:groups": ["x", "y"]}), Ok(2)),
        ("$.a.my-client.roles", json!({"a": {"my-client": {"roles": ["x"]}}}), Ok(1)),
        ("$['https://a.example/b'].c", json!({"https://a.example/b": {"c": ["x"]}}), Ok(1)),
        ("$.['a'][\"b.c\"]", json!({"a": {"b.c": ["x"]}}), Ok(1)),
    ] {
        let token = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims.to_string()));
        let groups = unverified_groups(&token, &claim.parse().unwrap());
        assert_eq!(groups.map(|it| it.listed().count()), expected, "{claim} in {claims}");
    }
}

#[test]
fn a_path_with_more_than_names_is_rejected() {
    let paths = r#"$ $. $[*] $..a $.a. $.* $.a[0] $.a[*].b $.a[?(@.b)] $.a.length() $['a','b'] $['a $[a] $['']
        $['a\n'] $.https://a.example/b @.a .a a..b a[*] ['a'] a.*.b a\.b "$.a" ${CLAIM} $(CLAIM) a,b /a/b"#;
    for path in paths.split_whitespace() {
        assert!(path.parse::<GroupsClaim>().is_err(), "{path}");
    }
}
