//! Fuzzes what the HTTP ports read before a client has signed in: lines of the form `NAME: VALUE`, and the
//! JSON of the sign-in request after a carriage return.

#![no_main]

use http::{HeaderMap, HeaderName, HeaderValue, Method};
use http_api::authentication::Credentials;
use http_api::{accept_header, guards, sessions};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |it| *it == b'\r');
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|it| *it == b':')?);
        Some((HeaderName::from_bytes(name).ok()?, HeaderValue::from_bytes(value[1..].trim_ascii()).ok()?))
    };
    let lines = parts.next().unwrap_or_default().split(|it| *it == b'\n');
    let (headers, names) = (HeaderMap::from_iter(lines.filter_map(header)), ["*.example".to_owned()]);
    _ = guards::check_host(&headers, &[&names]);
    _ = guards::check_origin(&Method::POST, &headers, &names);
    _ = sessions::Key::of_headers(&headers);
    guards::cookie(&headers, "session=");
    Credentials::of_headers(&headers).and_then(|credentials| credentials.user_name("sub"));
    accept_header::prefers(guards::text(&headers, "accept").unwrap_or_default(), "text/plain", "text/csv");
    _ = json::value(parts.next().unwrap_or_default());
});
