//! Complete handshakes between this crate's client and server, with the certificates that `make.sh` writes.

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::aws_lc_rs::kx_group;
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::UnixTime;
use rustls::server::Acceptor;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, Connection, NamedGroup};

use super::certificate::Purpose;
use super::chain::TrustStore;
use super::configs::{self, ServerConfigs};
use super::failure::explain;
use super::settings::{ClientAuth, SslSettings, Store};
use super::stores;
use super::trust::{ServerTrust, ServerVerifier};
use crate::secret::Secret;

const VERSIONS: [&str; 2] = ["TLSv1.3", "TLSv1.2"];
const ACCEPTED: &str = "accepted";

/// A bare name is that of a file in `chains/`.
fn store(name: &str) -> Store {
    let file = if name.contains('.') { format!("formats/{name}") } else { format!("chains/{name}.pem") };
    let location = format!("{}/../tests/fixtures/tls/{file}", env!("CARGO_MANIFEST_DIR"));
    Store {
        location: Some(location.into()),
        password: Secret(Some("changeit".to_owned())),
        ..Store::default()
    }
}

fn settings(key: &str, trusted: &str) -> SslSettings {
    SslSettings { key_store: store(key), trust_store: store(trusted), ..SslSettings::default() }
}

fn requiring(trusted: &str) -> SslSettings {
    SslSettings { client_auth: ClientAuth::Required, ..settings("plain", trusted) }
}

/// Runs a handshake. Returns the negotiated group, or the first error of either side.
fn handshake(client: Arc<ClientConfig>, server: &ServerConfigs, host: &str) -> Result<NamedGroup, String> {
    let mut client = ClientConnection::new(client, host.to_owned().try_into().unwrap()).unwrap();
    let (mut hello, mut acceptor) = (Vec::new(), Acceptor::default());
    client.write_tls(&mut hello).unwrap();
    acceptor.read_tls(&mut &*hello).unwrap();
    let accepted = acceptor.accept().unwrap().unwrap();
    let config = server.config_for(&accepted.client_hello());
    let server = accepted.into_connection(config).map_err(|(error, _)| explain(&error))?;
    let (mut from, mut to) = (Connection::from(server), Connection::from(client));
    while from.is_handshaking() || to.is_handshaking() {
        let mut records = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut records).unwrap();
        }
        let mut rest = &*records;
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets().map_err(|error| explain(&error))?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(to.negotiated_key_exchange_group().unwrap().name())
}

/// `expected` is a part of the error, or [`ACCEPTED`].
#[track_caller]
fn check(client: &SslSettings, server: &SslSettings, host: &str, expected: &str) {
    let side = configs::server(server).unwrap();
    for version in VERSIONS {
        let config = configs::client(&SslSettings { protocols: vec![version.to_owned()], ..client.clone() });
        let outcome = handshake(config.unwrap(), &side, host).err().unwrap_or(ACCEPTED.to_owned());
        assert!(outcome.contains(expected), "{version}: {outcome}\n{client:?}\n{server:?}");
    }
}

/// Checks rows of presented certificate, trust store and expected outcome, for both client and server
/// certificates.
#[track_caller]
fn check_both_sides(rows: &[(&str, &str, &str)]) {
    for (presented, trusted, expected) in rows {
        check(&settings(presented, "root"), &requiring(trusted), "localhost", expected);
        check(&settings("plain", trusted), &settings(presented, "root"), "localhost", expected);
    }
}

#[test]
fn only_a_ca_may_sign_certificates() {
    check_both_sides(&[
        ("shop", "shop", ACCEPTED),
        ("by_shop", "shop", "\"CN=shop\" is not a CA"),
        ("unmarked", "unmarked", ACCEPTED),
        ("by_unmarked", "unmarked", "is not a CA"),
        ("v1", "v1", ACCEPTED),
        ("by_v1", "v1", "version 1 and not self-signed"),
        ("by_v1", "root", "version 1 and not self-signed"),
        ("by_plain", "plain", "is not a CA"),
        ("by_plain", "root", "is not a CA"),
        ("by_no_cert_sign", "root", "lacks keyCertSign"),
        ("by_no_cert_sign", "no_cert_sign", "lacks keyCertSign"),
        ("shop", "root", "is not trusted"),
        ("by_next_root", "root", "signature failure"),
        ("named_as_root", "next_root", "self signed"),
    ]);
}

#[test]
fn certificates_that_java_accepts_are_accepted() {
    check_both_sides(&[
        ("v1", "root", ACCEPTED),
        ("by_v1_root", "v1_root", ACCEPTED),
        ("by_p521_root", "p521_root", ACCEPTED),
        ("by_expired_root", "expired_root", ACCEPTED),
        ("policies", "root", ACCEPTED),
        ("any_purpose", "root", ACCEPTED),
        ("ca_leaf", "root", ACCEPTED),
        ("named_as_root", "root", ACCEPTED),
        ("ed25519", "root", ACCEPTED),
        ("in_mill", "root", ACCEPTED),
        ("in_mill", "mill", ACCEPTED),
        ("person", "root", ACCEPTED),
        ("no_signature", "no_signature", ACCEPTED),
        ("keytool_ec.jks", "keytool_ec.jks", ACCEPTED),
    ]);
}

#[test]
fn harmless_mistakes_in_extensions_are_tolerated() {
    check_both_sides(&[
        ("sloppy_path_length", "sloppy_root", ACCEPTED),
        ("sloppy_serial", "sloppy_root", ACCEPTED),
        ("sloppy_policies", "root", ACCEPTED),
    ]);
    let read = |name| stores::identity(&settings(name, "root")).unwrap().unwrap().cert.remove(0);
    let store = TrustStore::new(&[read("sloppy_root")], Purpose::Client).unwrap();
    let mut forged = read("sloppy_path_length").to_vec();
    *forged.last_mut().unwrap() ^= 1;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
    assert!(store.verify(&forged.into(), &[], now).is_err());
}

#[test]
fn usage_constraints_expiry_and_strength_are_enforced() {
    check_both_sides(&[
        ("no_signature", "root", "lacks digitalSignature"),
        ("unknown_critical", "root", "unhandled critical extension"),
        ("expired", "root", "expired on"),
        ("expired", "expired", "expired on"),
        ("by_expired_ca", "root", "certificate has expired"),
        ("outside_mill", "root", "permitted subtree violation"),
        ("outside_mill", "mill", "permitted subtree violation"),
        ("outside_domain", "root", "permitted subtree violation"),
        ("too_deep", "root", "path length constraint exceeded"),
        ("too_deep_for_namesake", "root", "path length constraint exceeded"),
        ("sloppy_too_deep", "short", "path length constraint exceeded"),
        ("sloppy_without_policy", "root", "certificate extension"),
        ("sha1", "root", "is signed with ecdsa-with-SHA1"),
        ("by_weak_root", "weak_root", "RSA with 1024 bits"),
    ]);
    for presented in ["server_only", "by_server_ca"] {
        check(&settings(presented, "root"), &requiring("root"), "localhost", "lacks clientAuth");
        check(&settings("plain", "root"), &settings(presented, "root"), "localhost", ACCEPTED);
    }
}

#[test]
fn cas_of_one_name_are_all_tried() {
    #[allow(clippy::disallowed_methods, reason = "a test of files in the source tree")]
    let text =
        ["root", "next_root"].map(|name| std::fs::read_to_string(store(name).location.unwrap()).unwrap());
    let trust_store = Store { certificates: Secret(Some(text.concat())), ..Store::default() };
    let server = SslSettings { trust_store, ..requiring("root") };
    for presented in ["v1", "by_next_root"] {
        check(&settings(presented, "root"), &server, "localhost", ACCEPTED);
    }
}

#[test]
fn chain_has_the_signing_ca_not_another_of_the_same_name() {
    check_both_sides(&[("renewed_ca.p12", "root", ACCEPTED)]);
}

#[test]
fn malformed_certificate_in_a_trust_store_is_reported() {
    #[allow(clippy::disallowed_methods, reason = "a test of a file in the source tree")]
    let root = std::fs::read_to_string(store("root").location.unwrap()).unwrap();
    let text = root + "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
    let trust_store = Store { certificates: Secret(Some(text)), ..Store::default() };
    let warnings = configs::trust_warnings(&SslSettings { trust_store, ..requiring("root") }).unwrap();
    assert!(matches!(&warnings[..], [only] if only.contains("number 2 is malformed")), "{warnings:?}");
}

#[test]
#[ignore = "slow"]
fn key_store_as_trust_store_does_not_trust_the_chain_of_its_key() {
    for file in ["key_and_chain.p12", "key_chain_and_shop.p12", "key_chain_and_shop.jks"] {
        check_both_sides(&[(file, file, ACCEPTED), ("policies", file, "is not trusted")]);
    }
    check_both_sides(&[
        ("shop", "key_chain_and_shop.p12", ACCEPTED),
        ("shop", "key_chain_and_shop.jks", ACCEPTED),
    ]);
}

#[test]
fn trust_stores_are_read_in_every_format() {
    check_both_sides(&[("plain", "root_unmarked.p12", ACCEPTED), ("plain", "root.der", ACCEPTED)]);
    let count =
        |name, purpose| stores::trusted(&settings("plain", name), purpose).ok().flatten().map(|it| it.len());
    check(
        &settings("plain", "root_not_for_clients.pem"),
        &requiring("root_for_clients.pem"),
        "localhost",
        ACCEPTED,
    );
    assert_eq!(count("root_for_clients.pem", Purpose::Server), None);
    assert_eq!(count("root_not_for_clients.pem", Purpose::Client), None);
    let mut without_password = settings("plain", "key_chain_and_shop.jks");
    without_password.trust_store.password = Secret(None);
    assert_eq!(stores::trusted(&without_password, Purpose::Client).unwrap().unwrap().len(), 2);
}

#[test]
fn common_name_is_the_host_only_without_dns_names() {
    const REJECTED: &str = "is not valid for host";
    let client = SslSettings { checks_host_name: true, ..settings("plain", "root") };
    for (presented, host, expected) in [
        ("plain", "localhost", ACCEPTED),
        ("v1", "LOCALHOST", ACCEPTED),
        ("plain", "elsewhere", REJECTED),
        ("plain", "127.0.0.1", REJECTED),
        ("other_dns_name", "localhost", REJECTED),
        ("other_dns_name", "kafka.example.org", ACCEPTED),
        ("address_only", "localhost", ACCEPTED),
        ("address_only", "127.0.0.1", ACCEPTED),
        ("address_only", "127.0.0.2", REJECTED),
        ("in_mill", "kafka.example.org", ACCEPTED),
        ("single_label", "localhost", REJECTED),
    ] {
        check(&client, &settings(presented, "root"), host, expected);
    }
}

#[test]
fn certificate_without_its_key_is_rejected() {
    let identity = |name| stores::identity(&settings(name, "root")).unwrap().unwrap();
    let stolen =
        Arc::new(SingleCertAndKey::from(CertifiedKey::new(identity("v1").cert, identity("shop").key)));
    for version in VERSIONS {
        let client = SslSettings { protocols: vec![version.to_owned()], ..settings("v1", "root") };
        let mut client = Arc::unwrap_or_clone(configs::client(&client).unwrap());
        client.client_auth_cert_resolver = stolen.clone();
        let error = handshake(client.into(), &configs::server(&requiring("root")).unwrap(), "localhost");
        assert!(error.unwrap_err().contains("BadSignature"), "{version}");
    }
}

#[test]
fn p384_is_accepted_but_not_preferred() {
    let server = configs::server(&settings("plain", "root")).unwrap();
    let agreed = |kx_groups: &[&'static dyn SupportedKxGroup]| {
        let provider = CryptoProvider { kx_groups: kx_groups.to_vec(), ..configs::default_provider() };
        let trusted = stores::trusted(&settings("plain", "root"), Purpose::Server).unwrap().unwrap();
        let store = TrustStore::new(&trusted, Purpose::Server).unwrap();
        let trust = ServerTrust { store, source: "test".to_owned(), checks_host_name: true };
        let verifier = Arc::new(ServerVerifier::new(Some(trust), provider.signature_verification_algorithms));
        let builder =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        let client =
            builder.unwrap().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        handshake(client.into(), &server, "localhost").unwrap()
    };
    assert_eq!(agreed(&[kx_group::SECP384R1]), NamedGroup::secp384r1);
    assert_eq!(agreed(&[kx_group::X25519, kx_group::SECP384R1]), NamedGroup::X25519);
}

#[test]
fn doubtful_cas_cause_startup_warnings() {
    let warnings = |trusted| configs::trust_warnings(&requiring(trusted)).unwrap().join("\n");
    assert!(warnings("weak_root").contains("RSA with 1024 bits"));
    assert!(warnings("v1_root").contains("can sign for any user"));
    assert_eq!(warnings("root") + &warnings("v1"), "");
}

#[test]
fn store_that_is_given_twice_is_rejected() {
    let text = Secret(Some("text".to_owned()));
    let mut both = settings("plain", "root");
    (both.key_store.key, both.trust_store.certificates) = (text.clone(), text);
    assert!(stores::identity(&both).unwrap_err().to_string().contains("is set as well"));
    assert!(stores::trusted(&both, Purpose::Client).unwrap_err().to_string().contains("is set as well"));
}
