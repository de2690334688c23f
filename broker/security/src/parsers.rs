//! Fuzzing entry points for the parsers of SASL messages, keys, mapping rules and TLS records. `broker/fuzz`
//! calls them, and the tests call them with randomly mutated seeds. Each panics if an invariant is
//! violated, and returns whether the input was valid.

use std::time::Duration;

use cluster::access::{CertificateNames, KerberosNames, Network};
use cluster::metadata::Security;
use rustls::pki_types::UnixTime;

use crate::client_properties;
use crate::jaas::JaasEntry;
use crate::sasl::Mechanism;
use crate::sasl::exchange::Exchange;
use crate::sasl::jwt::{self, Jwks};
use crate::sasl::scram::{self, Hash};
use crate::sasl::settings::{OauthBearer, Sasl};
use crate::sasl::step::{AuthContext, Step};
use crate::secret::Secret;
use crate::tls::certificate::Purpose;
use crate::tls::chain::TrustStore;
use crate::tls::conn::content::{Content, ContentParser};
use crate::tls::jks::JavaStore;
use crate::tls::{pem, subject};

/// Feeds SASL messages, one per line, to each mechanism of a broker without users, and to a SCRAM client.
pub fn sasl(bytes: &[u8]) -> bool {
    let messages = || bytes.split(|byte| *byte == b'\n');
    let (mut sasl, security) = (Sasl::default(), Security::default());
    sasl.oauthbearer = Some(OauthBearer::default());
    let context = AuthContext {
        sasl: &sasl,
        security: &security,
        token: &|_, _| None,
        jwks: None,
        on_invalid_token: &|_| {},
        now_ms: 0,
        nonce: "s",
    };
    let mut has_response = false;
    for mechanism in [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::OauthBearer] {
        let mut exchange = Exchange::new(mechanism);
        for step in messages().map_while(|message| exchange.step(message, &context).ok()) {
            assert!(
                matches!(step, Step::Continue(_)),
                "a client authenticated with {mechanism:?} although there are no users"
            );
            has_response = true;
        }
    }
    let mut client = scram::Client::new(Hash::Sha256, "u", Secret::default(), false, "c".to_owned());
    for next in messages().map_while(|message| client.step(message, &scram::salted_password).ok()) {
        assert!(next.is_some(), "the client accepted a server that does not know the password");
    }
    has_response
}

/// Validates the token on the first line against the JWKS that follows.
pub fn token(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let Some((token, keys)) = text.split_once('\n') else { return false };
    let Ok(keys) = Jwks::parse(keys.as_bytes()) else { return false };
    let (issuer, user_claim) = ("https://issuer.example".to_owned(), "sub".to_owned());
    let rules = OauthBearer { issuer, user_claim, ..OauthBearer::default() };
    let Ok(bearer) = jwt::validate(token, &keys, &rules, 1_500_000) else { return false };
    assert_eq!(bearer.user, "alice", "only alice's token was signed");
    true
}

/// Parses PEM, a Java key store, or a client certificate.
pub fn keys(bytes: &[u8]) -> bool {
    if JavaStore::is_format_of(bytes) {
        let Ok(store) = JavaStore::parse(bytes, None) else { return false };
        return store.keys.iter().all(|entry| entry.decrypt("changeit").is_ok());
    }
    let text = String::from_utf8_lossy(bytes);
    if let Err(why) = pem::private_key(&text, None) {
        assert!(why.len() < 150, "the error message is long enough to leak a key: {why}");
    }
    let certificates = pem::certificates(&text).unwrap_or_else(|_| vec![bytes.to_vec().into()]);
    // Trusting what was sent takes verification past the search for an issuer.
    if let Ok(store) = TrustStore::new(&certificates[certificates.len() - 1..], Purpose::Client) {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
        let _ = store.verify(&certificates[0], &certificates[1..], now);
    }
    certificates.iter().all(|certificate| subject(certificate).is_ok())
}

/// Parses the first line as a JAAS entry, as principal mapping rules and as a network. The rest is a name to
/// apply the rules to.
pub fn rules(bytes: &[u8]) -> bool {
    let _ = client_properties::read("client.properties", bytes);
    let text = String::from_utf8_lossy(bytes);
    let (setting, name) = text.split_once('\n').unwrap_or((&text, ""));
    let are_parsed = [
        JaasEntry::parse(setting).is_ok(),
        Network::parse(setting).is_ok(),
        CertificateNames::parse(setting).is_ok_and(|names| names.user(name).is_some()),
        // Check the prefix first, because compiling the Kerberos rule pattern takes a millisecond.
        setting.starts_with("RULE:[")
            && KerberosNames::parse(&[setting.to_owned()], "HERE")
                .is_ok_and(|names| names.user(name).is_ok()),
    ];
    are_parsed.contains(&true)
}

/// Feeds decrypted TLS records, one per line and prefixed with its content type, to the client and server
/// side of TLS 1.2 and 1.3.
pub fn records(bytes: &[u8]) -> bool {
    let are_accepted =
        [(true, true), (true, false), (false, true), (false, false)].map(|(is_tls13, is_client)| {
            let mut contents = ContentParser::new(is_tls13, is_client);
            let mut records = bytes.split(|byte| *byte == b'\n').filter_map(<[u8]>::split_first);
            records.all(|(&kind, bytes)| {
                let Ok(content) = contents.parse(kind.into(), bytes) else { return false };
                let is_data = kind == u8::from(rustls::ContentType::ApplicationData) && !bytes.is_empty();
                assert_eq!(
                    content == Content::Data,
                    is_data,
                    "the reader must receive all application data and nothing else"
                );
                assert!(
                    is_client || !matches!(content, Content::Tickets(_)),
                    "a server accepted session tickets"
                );
                true
            })
        });
    are_accepted.contains(&true)
}

#[cfg(test)]
mod tests;
