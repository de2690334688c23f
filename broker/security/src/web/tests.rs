use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use rustls::{ServerConnection, StreamOwned};

use super::*;
use crate::tls::configs;

const TIMEOUT: Duration = Duration::from_secs(20);
const KEYS: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nkeys";

fn settings(files: &[(&str, &str)]) -> SslSettings {
    let path = |file| format!("{}/../tests/fixtures/tls/{file}", env!("CARGO_MANIFEST_DIR"));
    let settings = SslSettings::from_settings(|name| match name {
        "ssl.client.auth" => Some("required".to_owned()),
        "ssl.endpoint.identification.algorithm" => Some("https".to_owned()),
        _ => files
            .iter()
            .find(|(store, _)| name == format!("ssl.{store}.location"))
            .map(|(_, file)| path(file)),
    });
    settings.unwrap()
}

/// Reads from a server that requires a client certificate and responds once. `PORT` in the response is its
/// port.
fn fetch(client: &[(&str, &str)], response: &'static str) -> Result<String, String> {
    let config = configs::server(&settings(&[("keystore", "server.pem"), ("truststore", "ca.pem")])).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut stream = StreamOwned::new(
            ServerConnection::new(config.usual.clone()).unwrap(),
            listener.accept().unwrap().0,
        );
        if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
            stream.write_all(response.replace("PORT", &port.to_string()).as_bytes()).unwrap();
        }
    });
    read(&format!("https://user:geheim@localhost:{port}/keys?key=geheim"), &settings(client), TIMEOUT)
}

#[test]
fn private_authority_and_client_certificate_are_used() {
    assert_eq!(fetch(&[("keystore", "alice.pem"), ("truststore", "ca.pem")], KEYS).unwrap(), "keys");
    let error = fetch(&[("keystore", "alice.pem"), ("truststore", "stranger.pem")], KEYS).unwrap_err();
    assert!(error.contains("certificate") && !error.contains("geheim"), "{error}");
}

#[test]
fn redirect_to_plain_http_is_rejected() {
    let redirect = "HTTP/1.1 302 Found\r\nLocation: http://localhost:PORT/keys\r\nContent-Length: 0\r\n\r\n";
    let error = fetch(&[("keystore", "alice.pem"), ("truststore", "ca.pem")], redirect).unwrap_err();
    assert!(error.contains("redirects to plain HTTP"), "{error}");
}

#[test]
fn only_a_verdict_is_a_refusal_and_no_error_quotes_a_token() {
    let (https, form) = (SslSettings::default(), vec![("refresh_token", "geheim-token")]);
    let request =
        TokenRequest { url: "https://idp.example", https: &https, basic: None, form, timeout: TIMEOUT };
    for (status, body, is_refusal) in [
        (400, r#"{"error":"invalid_grant","error_description":"geheim-t... has expired"}"#, true),
        (401, r#"{"error":"invalid_client"}"#, true),
        (403, r#"{"error":"unknown: geheim-token"}"#, true),
        (400, r#"{"error":"temporarily_unavailable"}"#, false),
        (403, "<h1>Forbidden</h1>", false),
        (429, r#"{"error":"too_many_requests"}"#, false),
        (503, "", false),
    ] {
        let error = request.error(status, body.as_bytes());
        assert_eq!(matches!(error, TokenRequestError::Refused(_)), is_refusal, "{error}");
        assert!(!error.to_string().contains("geheim"), "{error}");
    }
}

#[test]
fn no_part_of_a_password_or_query_is_shown() {
    for (url, shown) in [
        ("https://idp:8443/keys", "https://idp:8443/keys"),
        ("https://idp/keys/account@project", "https://idp/keys/account@project"),
        ("https://token@idp/keys", "https://[hidden]@idp/keys"),
        ("https://token@idp/keys/a@b", "https://[hidden]@b"),
        ("https://user:secret@idp/keys?key=secret", "https://[hidden]@idp/keys?[hidden]"),
        ("https://user:se/c@ret@idp/keys", "https://[hidden]@idp/keys"),
        ("https://user:se?cret@idp/keys", "https://[hidden]"),
        ("https://idp/keys?user=a@b&key=secret", "https://idp/keys?[hidden]"),
        ("https://idp:8443/keys?user=a@b&key=secret", "https://[hidden]"),
    ] {
        assert_eq!(without_secrets(url), shown);
    }
}
