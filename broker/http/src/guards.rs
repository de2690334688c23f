//! Keeps other web sites from using a visitor's browser to reach the API, and keeps browsers from running or
//! framing anything but the console.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};

use crate::error::ApiError;

/// No form can send this header, and a script of another origin only after a CORS preflight, which fails.
pub(crate) const REQUEST_HEADER: &str = "X-Millstream-Request";

const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    for (name, value) in SECURITY_HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    add_data_headers(headers);
}

/// The shorter set for a port that serves no pages.
pub(crate) fn add_data_headers(headers: &mut HeaderMap) {
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}

/// Against DNS rebinding, in which a foreign site's name starts to resolve to this server. That needs a name,
/// so IP addresses are always accepted.
pub fn check_host(headers: &HeaderMap, names: &[&[String]]) -> Result<(), ApiError> {
    let host = host(headers);
    if is_known(host, names) {
        return Ok(());
    }
    let message = format!("the host name `{host}` is not accepted; add it to `console_hosts`");
    Err(ApiError::forbidden("unknown_host", message))
}

/// Like [`check_host`], for monitoring. Scrapers and probes use service names that the broker cannot know,
/// and only a browser can be made to read for another site.
pub fn check_host_of_browser(headers: &HeaderMap, names: &[&[String]]) -> Result<(), ApiError> {
    // Stricter than `is_from_browser`, since monitoring allows it: a script in Firefox can replace
    // `User-Agent`, but can neither remove `Accept-Language` nor add a `Sec-` header.
    let is_node_js = headers.contains_key("sec-fetch-mode") && !headers.contains_key("sec-fetch-site");
    let may_be_browser = headers.contains_key(header::ORIGIN)
        || (headers.contains_key(header::ACCEPT_LANGUAGE) && !is_node_js);
    if may_be_browser && is_public_name(host(headers)) { check_host(headers, names) } else { Ok(()) }
}

/// Against cross-site requests.
pub fn check_origin(method: &Method, headers: &HeaderMap, names: &[String]) -> Result<(), ApiError> {
    if is_cross_site(headers, names) {
        let message =
            "requests from other sites are not accepted; a reverse proxy's name belongs in `console_hosts`";
        return Err(ApiError::forbidden("cross_site", message));
    }
    if method != Method::GET && method != Method::HEAD && text(headers, REQUEST_HEADER) != Some("1") {
        let message = format!("a {method} request needs the header `{REQUEST_HEADER}: 1`");
        return Err(ApiError::forbidden("missing_request_header", message));
    }
    Ok(())
}

/// Scripts send neither `Origin` nor `Sec-Fetch-Site`.
pub(crate) fn is_cross_site(headers: &HeaderMap, names: &[String]) -> bool {
    let is_own_site =
        text(headers, "sec-fetch-site").is_none_or(|site| matches!(site, "same-origin" | "none"));
    let is_own_origin = text(headers, "origin").is_none_or(|origin| {
        let authority = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://"));
        // A reverse proxy may replace the Host header.
        authority.is_some_and(|it| Some(it) == text(headers, "host") || is_among(host_of(it), names))
    });
    !is_own_site || !is_own_origin
}

/// Browsers send `Origin` with every method but GET and HEAD. For those two this is only a heuristic:
/// PowerShell has a browser's `User-Agent`, and Node.js sends `Accept-Language`.
pub(crate) fn is_from_browser(headers: &HeaderMap) -> bool {
    let has_browser_agent = text(headers, "user-agent").is_some_and(|agent| agent.starts_with("Mozilla/"));
    headers.contains_key(header::ORIGIN)
        || (has_browser_agent && headers.contains_key(header::ACCEPT_LANGUAGE))
}

pub(crate) fn host(headers: &HeaderMap) -> &str {
    host_of(text(headers, "host").unwrap_or_default())
}

pub(crate) fn is_known(host: &str, names: &[&[String]]) -> bool {
    host.parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case("localhost")
        || names.iter().any(|names| is_among(host, names))
}

/// Whether a foreign site could own the name, unlike `broker` or `host.docker.internal`.
pub(crate) fn is_public_name(host: &str) -> bool {
    host.contains('.') && ![".internal", ".localhost", ".cluster.local"].iter().any(|it| host.ends_with(it))
}

/// A header that is not text is returned as empty, so that it matches nothing.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// The value of the cookie that starts with `prefix`, which is its name and `=`.
pub fn cookie<'a>(headers: &'a HeaderMap, prefix: &str) -> Option<&'a str> {
    cookies(headers).find_map(|it| it.strip_prefix(prefix))
}

/// Each cookie as `name=value`.
pub(crate) fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    // Another application's cookie may contain any bytes.
    let cookies = headers.get_all(header::COOKIE).iter().flat_map(|it| it.as_bytes().split(|it| *it == b';'));
    cookies.filter_map(|it| str::from_utf8(it.trim_ascii()).ok())
}

/// Removes the port, and the brackets of an IPv6 address.
fn host_of(authority: &str) -> &str {
    let is_port = |text: &str| text.bytes().all(|it| it.is_ascii_digit());
    let host =
        authority.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(authority, |(host, _)| host);
    host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host)
}

fn is_among(host: &str, names: &[String]) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_addresses_and_known_names_are_accepted_as_hosts() {
        let accepts =
            |host| check_host(&headers(&[("host", host)]), &[&["kafka.example".to_owned()]]).is_ok();
        for host in ["127.0.0.1:9080", "[::1]:9080", "[::1]", "LOCALHOST:1", "Kafka.Example"] {
            assert!(accepts(host), "{host}");
        }
        for host in
            ["", "other.example", "kafka.example.other.example", "127.0.0.1.other.example", "localhost:x"]
        {
            assert!(!accepts(host), "{host}");
        }
        assert!(check_host(&HeaderMap::new(), &[]).is_err());
    }

    #[test]
    fn requests_from_other_origins_are_refused() {
        let check = |method: Method, more: &[(&'static str, &str)]| {
            let headers = headers(&[&[("host", "localhost:9080")][..], more].concat());
            check_origin(&method, &headers, &["proxy.example".to_owned()]).err().map(|error| error.code)
        };
        let marked = ("x-millstream-request", "1");
        assert_eq!(check(Method::GET, &[]), None);
        assert_eq!(check(Method::POST, &[marked, ("origin", "http://localhost:9080")]), None);
        assert_eq!(check(Method::POST, &[marked, ("origin", "https://proxy.example")]), None);
        assert_eq!(check(Method::DELETE, &[]).unwrap(), "missing_request_header");
        for foreign in [
            ("origin", "http://localhost:3000"),
            ("origin", "null"),
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "cross-site"),
        ] {
            assert_eq!(check(Method::GET, &[foreign]).unwrap(), "cross_site");
            assert_eq!(check(Method::POST, &[marked, foreign]).unwrap(), "cross_site");
        }
    }
}
