//! Parses and validates `listeners`, per-core listeners, `advertised.listeners` and
//! `listener.security.protocol.map`.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use cluster::metadata::SecurityProtocol;
use strsim::levenshtein;

use super::keys::*;
use super::values::{Problem, Values};

/// A listener's bind address and advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    /// Empty means all interfaces.
    pub host: String,
    /// 0 means any free port.
    pub port: u16,
    pub protocol: SecurityProtocol,
    pub advertised_host: String,
    /// 0 means the bound port.
    pub advertised_port: u16,
    /// For a per-core listener, the core that accepts and serves its connections.
    pub core: Option<usize>,
    /// Whether the listener is in `controller.listener.names`. Core 0 serves it, and clients never learn of
    /// it.
    pub is_controller: bool,
}

/// A listener as it is configured, whether or not it can be opened.
#[derive(Clone, Debug)]
pub(crate) struct Declared {
    pub name: String,
    pub protocol: SecurityProtocol,
    pub is_controller: bool,
    /// Whether this is the HTTP listener for metrics and health.
    pub(crate) is_http: bool,
}

/// The settings with the addresses of HTTP ports.
pub(crate) const HTTP_ADDRESSES: [Key<Option<String>>; 3] =
    [HTTP_LISTEN, SCHEMA_REGISTRY_LISTEN, REST_LISTEN];
/// The listener name whose `ssl.` settings apply to the HTTP ports.
pub const HTTP: &str = "HTTP";

/// `NAME://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// Returns the client listeners to open, and a warning for each that has no key. `cores` has the values of
/// the `[[core]]` tables.
pub(crate) fn read(
    values: &Values,
    cores: &[Values],
    host_name: &str,
) -> Result<(Vec<Listener>, Vec<String>), Vec<Problem>> {
    let one = |name: &str, message: String| vec![values.problem(name, message)];
    let map = protocols(values).map_err(|message| one(LISTENER_SECURITY_PROTOCOL_MAP.name, message))?;
    let all = endpoints(values, LISTENERS).map_err(|message| one(LISTENERS.name, message))?;
    check_ports(&all).map_err(|message| one(LISTENERS.name, message))?;
    let controllers = controller_names(values);
    let is_controller = |endpoint: &Endpoint| controllers.contains(&endpoint.name);
    let (for_controllers, mut for_clients): (Vec<_>, Vec<_>) = all.into_iter().partition(is_controller);
    if for_clients.is_empty() && values.has_role("broker") {
        return Err(one(LISTENERS.name, "no listener for clients".to_owned()));
    }
    if for_controllers.is_empty() {
        check_controller_port(values, &for_clients, &map).map_err(|message| one(LISTENERS.name, message))?;
    }
    let keyless = take_keyless(&mut for_clients, &map, values);
    let unopened =
        keyless.iter().map(|it| format!("listener {} is not opened: {KEYLESS}", it.name)).collect();
    let is_unopened = |advertised: &Endpoint| {
        is_controller(advertised) || keyless.iter().any(|it| it.name == advertised.name)
    };
    let mut opened: Vec<_> = for_clients.into_iter().map(|endpoint| (endpoint, None)).collect();
    opened
        .extend(core_listeners(cores, opened.iter().map(|(endpoint, _)| endpoint).chain(&for_controllers))?);
    let advertised =
        endpoints(values, ADVERTISED_LISTENERS).map_err(|message| one(ADVERTISED_LISTENERS.name, message))?;
    if let Some(unknown) = advertised.iter().find(|advertised| {
        !is_unopened(advertised) && !opened.iter().any(|(it, _)| it.name == advertised.name)
    }) {
        let message = format!("advertised listener {} is not among the listeners", unknown.name);
        return Err(one(ADVERTISED_LISTENERS.name, message));
    }
    let mut listeners = Vec::new();
    let mut problems = Vec::new();
    for (endpoint, core) in opened {
        let advertised = advertised.iter().find(|advertised| advertised.name == endpoint.name);
        match listener(values, endpoint, core, advertised, &map, host_name) {
            Ok(listener) => listeners.push(listener),
            Err((setting, message)) => problems.push(match (setting, core) {
                (Some(setting), _) => values.problem(setting, message),
                (None, Some(core)) => cores[core].problem(LISTENER, message),
                (None, None) => values.problem(LISTENERS, message),
            }),
        }
    }
    if problems.is_empty() { Ok((listeners, unopened)) } else { Err(problems) }
}

/// Returns all configured listeners. Malformed ones are reported by [`read`].
pub(crate) fn declared(values: &Values, cores: &[Values]) -> Vec<Declared> {
    let (map, controllers) = (protocols(values).unwrap_or_default(), controller_names(values));
    let mut texts = values.get(LISTENERS);
    texts.extend(cores.iter().filter_map(|core| Some(core.given(LISTENER)?.text.clone())));
    let names = texts.iter().map(|text| text.split(':').next().unwrap_or_default().to_uppercase());
    let declare = |name: String| Declared {
        protocol: map.get(&name).copied().unwrap_or(SecurityProtocol::Plaintext),
        is_controller: controllers.contains(&name),
        is_http: false,
        name,
    };
    let mut all: Vec<_> = names.chain(controllers.clone()).map(declare).collect();
    if HTTP_ADDRESSES
        .into_iter()
        .any(|setting| values.get(setting).is_some_and(|address| !address.is_empty()))
    {
        let is_encrypted = values.get(HTTP_TLS);
        let protocol = if is_encrypted { SecurityProtocol::Ssl } else { SecurityProtocol::Plaintext };
        all.push(Declared { name: HTTP.to_owned(), protocol, is_controller: false, is_http: true });
    }
    all
}

/// Returns the listener names that settings may be prefixed with, in lower case.
pub(crate) fn names(values: &Values) -> Vec<String> {
    let mapped = protocols(values).unwrap_or_default().into_keys();
    mapped.chain(controller_names(values)).chain([HTTP.to_owned()]).map(|it| it.to_lowercase()).collect()
}

/// Returns `controller.listener.names` in upper case, like all listener names.
pub fn controller_names(values: &Values) -> Vec<String> {
    values.get(CONTROLLER_LISTENER_NAMES).iter().map(|name| name.to_uppercase()).collect()
}

/// Detects a typo in `controller.listener.names`, with which the controller's plaintext listener would serve
/// clients next to listeners that authenticate them.
fn check_controller_port(
    values: &Values,
    endpoints: &[Endpoint],
    map: &BTreeMap<String, SecurityProtocol>,
) -> Result<(), String> {
    let is_plain = |it: &&Endpoint| map.get(&it.name) == Some(&SecurityProtocol::Plaintext);
    if !values.has_role("controller") || endpoints.iter().all(|it| is_plain(&it)) {
        return Ok(());
    }
    let quorum = [CONTROLLER_QUORUM_VOTERS, CONTROLLER_QUORUM_BOOTSTRAP_SERVERS];
    let quorum: Vec<String> = quorum.into_iter().flat_map(|key| values.get(key)).collect();
    let is_controller = |it: &&Endpoint| {
        quorum.iter().any(|address| address.ends_with(&format!(":{}", it.port)))
            || controller_names(values).iter().any(|name| levenshtein(name, &it.name) <= name.len() / 5)
    };
    match endpoints.iter().filter(is_plain).find(is_controller) {
        Some(Endpoint { name, .. }) => Err(format!(
            "listener {name} looks like the controller's, but would serve clients without authentication: \
             name it in `{CONTROLLER_LISTENER_NAMES}`"
        )),
        None => Ok(()),
    }
}

const KEYLESS: &str = "it has no key: set `ssl.keystore.location`";

/// Removes and returns the TLS listeners that have no key, provided that other listeners remain. Those are
/// served as configured.
fn take_keyless(
    endpoints: &mut Vec<Endpoint>,
    map: &BTreeMap<String, SecurityProtocol>,
    values: &Values,
) -> Vec<Endpoint> {
    let is_keyless = |it: &Endpoint| {
        map.get(&it.name).is_some_and(|it| it.is_encrypted()) && !has_key(&values.narrowed_to(&it.name))
    };
    if endpoints.iter().all(is_keyless) {
        return Vec::new();
    }
    let (keyless, others) = std::mem::take(endpoints).into_iter().partition(is_keyless);
    *endpoints = others;
    keyless
}

pub(crate) fn has_key(own: &Values) -> bool {
    [SSL_KEYSTORE_LOCATION, SSL_KEYSTORE_KEY].iter().any(|name| own.given(name).is_some())
}

/// Returns the per-core listeners. Their names and ports must differ from those of `others`.
fn core_listeners<'a>(
    cores: &[Values],
    others: impl Iterator<Item = &'a Endpoint>,
) -> Result<Vec<(Endpoint, Option<usize>)>, Vec<Problem>> {
    let mut all: Vec<Endpoint> = others.cloned().collect();
    let mut own = Vec::new();
    let mut problems = Vec::new();
    for (core, values) in cores.iter().enumerate() {
        let Some(text) = values.given(LISTENER).map(|given| &given.text) else { continue };
        match endpoint(text) {
            Ok(endpoint) => {
                all.push(endpoint.clone());
                let clash = check_names(&all).and_then(|()| check_ports(&all));
                problems.extend(clash.err().map(|message| values.problem(LISTENER, message)));
                own.push((endpoint, Some(core)));
            }
            Err(message) => problems.push(values.problem(LISTENER, message)),
        }
    }
    if problems.is_empty() { Ok(own) } else { Err(problems) }
}

/// Builds one listener from its settings. An error names the setting at fault, unless that is the one that
/// defines the listener.
pub(crate) fn listener(
    values: &Values,
    endpoint: Endpoint,
    core: Option<usize>,
    advertised: Option<&Endpoint>,
    map: &BTreeMap<String, SecurityProtocol>,
    host_name: &str,
) -> Result<Listener, (Option<&'static str>, String)> {
    let Endpoint { name, host, port } = endpoint;
    let Some(&protocol) = map.get(&name) else {
        return Err((None, format!("no security protocol is defined for listener {name}")));
    };
    if protocol.is_encrypted() && !has_key(&values.narrowed_to(&name)) {
        return Err((None, format!("listener {name}: {KEYLESS}")));
    }
    let (advertised_host, advertised_port) = match advertised {
        Some(advertised) => (advertised.host.clone(), advertised.port),
        None => (host.clone(), port),
    };
    let advertised_host = if advertised_host.is_empty() { host_name.to_owned() } else { advertised_host };
    if advertised_host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        let message = format!(
            "clients cannot connect to {advertised_host}: set `advertised.listeners` to {name}://HOST:{advertised_port} \
             with a host that they can reach"
        );
        return Err((advertised.map(|_| ADVERTISED_LISTENERS.name), message));
    }
    let is_controller = controller_names(values).contains(&name);
    Ok(Listener { name, host, port, protocol, advertised_host, advertised_port, core, is_controller })
}

/// Parses a list of endpoints. Returns an empty list if the setting is not set.
pub(crate) fn endpoints(values: &Values, setting: Key<Vec<String>>) -> Result<Vec<Endpoint>, String> {
    let list = values.get(setting);
    let endpoints = list.iter().map(|text| endpoint(text)).collect::<Result<Vec<_>, _>>()?;
    check_names(&endpoints)?;
    Ok(endpoints)
}

fn check_names(endpoints: &[Endpoint]) -> Result<(), String> {
    for (at, endpoint) in endpoints.iter().enumerate() {
        if endpoints[..at].iter().any(|other| other.name == endpoint.name) {
            return Err(format!("listener {} is defined twice", endpoint.name));
        }
    }
    Ok(())
}

fn endpoint(text: &str) -> Result<Endpoint, String> {
    let invalid = || format!("`{text}` is not NAME://host:port");
    let (name, address) = text.split_once("://").ok_or_else(invalid)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
    let host = match host.strip_prefix('[') {
        Some(inner) => {
            let inner = inner.strip_suffix(']').ok_or_else(invalid)?;
            inner.parse::<Ipv6Addr>().map_err(|_| invalid())?.to_string()
        }
        None if host.contains(':') => return Err(format!("`{text}`: put the IPv6 address in [brackets]")),
        None => host.to_owned(),
    };
    let port = port.parse::<u16>().map_err(|_| invalid())?;
    let is_host = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_' | b':' | b'%');
    if name.is_empty() || !host.bytes().all(is_host) {
        return Err(invalid());
    }
    Ok(Endpoint { name: name.to_uppercase(), host, port })
}

// Kafka: two listeners may share a port only if one has an IPv4 and the other an IPv6 address.
fn check_ports(endpoints: &[Endpoint]) -> Result<(), String> {
    for (at, one) in endpoints.iter().enumerate() {
        let is_same_port = |other: &&Endpoint| other.port == one.port && one.port != 0;
        for other in endpoints[..at].iter().filter(is_same_port) {
            let are_a_pair = matches!(
                (one.host.parse(), other.host.parse()),
                (Ok(IpAddr::V4(_)), Ok(IpAddr::V6(_))) | (Ok(IpAddr::V6(_)), Ok(IpAddr::V4(_)))
            );
            if !are_a_pair {
                return Err(format!(
                    "listeners {} and {} have the same port {}",
                    other.name, one.name, one.port
                ));
            }
        }
    }
    Ok(())
}

/// Returns the security protocols by listener name.
pub(crate) fn protocols(values: &Values) -> Result<BTreeMap<String, SecurityProtocol>, String> {
    let mut map = BTreeMap::new();
    for pair in
        values.get(LISTENER_SECURITY_PROTOCOL_MAP).split(',').map(str::trim).filter(|pair| !pair.is_empty())
    {
        let (name, protocol) =
            pair.rsplit_once(':').ok_or_else(|| format!("`{pair}` is not NAME:PROTOCOL"))?;
        let protocol = SecurityProtocol::from_name(protocol.trim())
            .ok_or_else(|| format!("`{protocol}` is not a security protocol"))?;
        if map.insert(name.trim().to_uppercase(), protocol).is_some() {
            return Err(format!("listener {name} is mapped twice"));
        }
    }
    Ok(map)
}

impl Listener {
    /// Resolves the addresses to bind. Some of them may not exist on this host.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        addresses(&self.host, self.port)
    }
}

/// Whether a host to bind stands for all interfaces.
pub fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Resolves a host. An empty one stands for all interfaces.
pub fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.is_empty() {
        return Ok(vec![SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))]);
    }
    let mut found: Vec<SocketAddr> = match (host, port).to_socket_addrs() {
        // `localhost` must work without a resolver.
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()]
        }
        found => found?.collect(),
    };
    found.sort_unstable();
    found.dedup();
    if found.is_empty() { Err(io::Error::other("the host name resolves to no address")) } else { Ok(found) }
}

/// The `host:port` of an HTTP port. An empty host means all interfaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpListener {
    host: String,
    port: u16,
}

impl HttpListener {
    pub fn parse(text: &str) -> Result<Self, String> {
        let endpoint = endpoint(&from_address(text)).map_err(|_| format!("`{text}` is not host:port"))?;
        Ok(Self { host: endpoint.host, port: endpoint.port })
    }

    /// An empty setting disables the port.
    pub(crate) fn read(values: &Values, setting: Key<Option<String>>) -> Result<Option<Self>, Problem> {
        let text = values.get(setting).filter(|text| !text.is_empty());
        text.map(|text| Self::parse(&text)).transpose().map_err(|message| values.problem(setting, message))
    }

    pub(crate) fn loopback(port: u16) -> Self {
        Self { host: Ipv4Addr::LOCALHOST.to_string(), port }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        is_loopback(&self.host)
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns candidate addresses. Binding the first one that exists on this host is enough.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let mut found = addresses(&self.host, self.port)?;
        if self.host.is_empty() {
            found.push((Ipv4Addr::UNSPECIFIED, self.port).into());
        }
        Ok(found)
    }
}

impl fmt::Display for HttpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "{}://[{}]:{}", self.name, self.host, self.port)
        } else {
            write!(f, "{}://{}:{}", self.name, self.host, self.port)
        }
    }
}

/// Converts a `host:port` from the command line to a listener definition.
pub(crate) fn from_address(address: &str) -> String {
    format!("PLAINTEXT://{address}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::Origin;

    fn shown(settings: &[(&str, &str)]) -> String {
        let mut values = Values::default();
        for (name, text) in settings {
            values.set(name, text, Origin::CommandLine(format!("--set {name}"))).unwrap();
        }
        values.set_if_absent("controller.listener.names", "CONTROLLER");
        match read(&values, &[], "here") {
            Ok((listeners, unopened)) => {
                let mut lines: Vec<String> = listeners
                    .iter()
                    .map(|it| format!("{it} advertised {}:{}", it.advertised_host, it.advertised_port))
                    .collect();
                lines.extend(unopened);
                lines.join(", ")
            }
            Err(problems) => problems.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        }
    }

    #[test]
    fn listeners_are_read() {
        assert_eq!(shown(&[]), "PLAINTEXT://:9092 advertised here:9092");
        assert_eq!(
            shown(&[("listeners", "plaintext://127.0.0.1:0")]),
            "PLAINTEXT://127.0.0.1:0 advertised 127.0.0.1:0"
        );
        assert_eq!(
            shown(&[("listeners", "PLAINTEXT://[::1]:9092")]),
            "PLAINTEXT://[::1]:9092 advertised ::1:9092"
        );
        assert_eq!(
            shown(&[
                ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
                ("advertised.listeners", "PLAINTEXT://a.b:1")
            ]),
            "PLAINTEXT://:9092 advertised a.b:1"
        );
        assert_eq!(
            shown(&[
                ("listeners", "PLAINTEXT://:9092,SSL://:9093"),
                ("advertised.listeners", "PLAINTEXT://a:1,SSL://a:2"),
            ]),
            "PLAINTEXT://:9092 advertised a:1, listener SSL is not opened: it has no key: set \
             `ssl.keystore.location`"
        );
        assert_eq!(
            shown(&[
                ("listeners", "IN://10.0.0.1:9092, OUT://[fd00::1]:9092"),
                ("listener.security.protocol.map", "IN:PLAINTEXT,OUT:plaintext"),
            ]),
            "IN://10.0.0.1:9092 advertised 10.0.0.1:9092, OUT://[fd00::1]:9092 advertised fd00::1:9092"
        );
    }

    #[test]
    fn http_is_served_on_a_name_an_address_or_everywhere() {
        let found =
            |text: &str| HttpListener::parse(text).map(|it| (it.to_string(), it.addresses().unwrap()));
        let is = |text: &str, first: &str| {
            let (shown, addresses) = found(text).unwrap();
            assert_eq!((shown.as_str(), addresses[0]), (text, first.parse::<SocketAddr>().unwrap()));
        };
        is("127.0.0.1:80", "127.0.0.1:80");
        is("[::1]:80", "[::1]:80");
        is(":80", "[::]:80");
        assert_eq!(
            found(":80").unwrap().1[1],
            SocketAddr::from(([0, 0, 0, 0], 80)),
            "the fallback for hosts without IPv6"
        );
        assert!(found("localhost:80").unwrap().1.iter().all(|it| it.ip().is_loopback()));
        assert_eq!(found("80"), Err("`80` is not host:port".to_owned()));
    }

    #[test]
    fn invalid_listeners_are_reported() {
        let check = |settings: &[(&str, &str)], message: &str| assert_eq!(shown(settings), message);
        let at = |text: &'static str| [("listeners", text)];
        check(&at("PLAINTEXT:9092"), "--set listeners: `PLAINTEXT:9092` is not NAME://host:port");
        check(&at("PLAINTEXT://h:70000"), "--set listeners: `PLAINTEXT://h:70000` is not NAME://host:port");
        check(&at("PLAINTEXT://h/x:1"), "--set listeners: `PLAINTEXT://h/x:1` is not NAME://host:port");
        check(
            &at("PLAINTEXT://::1:9092"),
            "--set listeners: `PLAINTEXT://::1:9092`: put the IPv6 address in [brackets]",
        );
        check(&at("PLAINTEXT://:1,PLAINTEXT://:2"), "--set listeners: listener PLAINTEXT is defined twice");
        check(
            &at("PLAINTEXT://:1,SSL://:1"),
            "--set listeners: listeners PLAINTEXT and SSL have the same port 1",
        );
        check(&at("SSL://:1"), "--set listeners: listener SSL: it has no key: set `ssl.keystore.location`");
        check(&at("MINE://:1"), "--set listeners: no security protocol is defined for listener MINE");
        check(&at("CONTROLLER://:1"), "--set listeners: no listener for clients");
        let wild = "--set listeners: clients cannot connect to 0.0.0.0: set `advertised.listeners` to \
                    PLAINTEXT://HOST:9092 with a host that they can reach";
        check(&at("PLAINTEXT://0.0.0.0:9092"), wild);
        check(
            &[("advertised.listeners", "OTHER://h:1")],
            "--set advertised.listeners: advertised listener OTHER is not among the listeners",
        );
        check(
            &[("listener.security.protocol.map", "A:B")],
            "--set listener.security.protocol.map: `B` is not a security protocol",
        );
    }
}
