//! The settings of the gateways: the schema registry's port and the REST proxy.

use std::fmt;

use super::keys::*;
use super::listeners::{HTTP_ADDRESSES, HttpListener};
use super::upstream::{Node, PortKeys};
use super::values::{Problem, Values};

/// The settings that list Kafka addresses.
const KAFKA_ADDRESSES: [Key<Vec<String>>; 4] =
    [LISTENERS, ADVERTISED_LISTENERS, CONTROLLER_QUORUM_VOTERS, CONTROLLER_QUORUM_BOOTSTRAP_SERVERS];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayKind {
    SchemaRegistry,
    RestProxy,
}

/// A gateway that this node serves.
#[derive(Clone, Debug)]
pub struct Gateway {
    pub kind: GatewayKind,
    pub address: HttpListener,
    /// Whether only `--dev` enabled it. It then never keeps a broker from starting.
    pub is_implied: bool,
    /// The name of the Kafka listener that it is a client of.
    pub listener: String,
    /// The setting `gateway_hosts`.
    pub hosts: Vec<String>,
    /// The setting `gateway_origins`, in lower case.
    pub origins: Vec<String>,
    pub limits: GatewayLimits,
}

#[derive(Clone, Copy, Debug)]
pub struct GatewayLimits {
    pub workers: usize,
    pub memory_bytes: usize,
    /// The limit for one request at a time, so that the largest fits however small the process's memory is.
    pub memory_bytes_max: usize,
    pub converters: usize,
    pub consumers: usize,
    pub partition_reads: usize,
}

impl GatewayLimits {
    fn of(values: &Values) -> Self {
        Self {
            workers: values.get(GATEWAY_WORKERS_MAX),
            memory_bytes: values.get(GATEWAY_MEMORY_BYTES),
            memory_bytes_max: values.get(GATEWAY_MEMORY_BYTES),
            converters: values.get(REST_CONVERTERS_MAX),
            consumers: values.get(REST_CONSUMERS_MAX),
            partition_reads: values.get(REST_READS_MAX),
        }
    }
}

impl GatewayKind {
    pub fn setting(self) -> Key<Option<String>> {
        match self {
            Self::SchemaRegistry => SCHEMA_REGISTRY_LISTEN,
            Self::RestProxy => REST_LISTEN,
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::SchemaRegistry => 8081,
            Self::RestProxy => 8082,
        }
    }
}

impl fmt::Display for GatewayKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SchemaRegistry => "the schema registry's HTTP API",
            Self::RestProxy => "the REST proxy",
        })
    }
}

pub(crate) fn read(
    node: &Node<'_>,
    is_dev: bool,
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<String>,
) -> Vec<Gateway> {
    let (values, hosts, mut gateways) = (node.values, node.host_names(GATEWAY_HOSTS, problems), Vec::new());
    let (origins, limits) = (read_origins(values, problems), GatewayLimits::of(values));
    for kind in [GatewayKind::SchemaRegistry, GatewayKind::RestProxy] {
        let is_implied = values.given(kind.setting()).is_none();
        let address = match HttpListener::read(values, kind.setting()) {
            Ok(Some(address)) => address,
            Ok(None) if is_implied && is_dev && !is_disabled(values, kind) => {
                HttpListener::loopback(kind.default_port())
            }
            other => {
                problems.extend(other.err());
                continue;
            }
        };
        // After an error, listeners that merely failed to parse would be reported as missing.
        if !problems.is_empty() {
            continue;
        }
        if !values.has_role("broker") {
            let warning = || format!("{kind} is not served: this node is only a controller");
            warnings.extend((!is_implied).then(warning));
            continue;
        }
        match choose_listener(node, kind, &address) {
            Ok(listener) => gateways.push(Gateway {
                kind,
                address,
                is_implied,
                listener,
                hosts: hosts.clone(),
                origins: origins.clone(),
                limits,
            }),
            Err(why) if is_implied => warnings.push(format!("{kind} is not served: {why}")),
            Err(why) => {
                problems.push(values.problem(kind.setting(), format!("{kind} cannot be served: {why}")))
            }
        }
    }
    gateways
}

/// A browser sends an origin in lower case, and without its default port.
fn as_sent(origin: &str) -> String {
    let origin = origin.to_ascii_lowercase();
    let default_port = if origin.starts_with("https:") { ":443" } else { ":80" };
    origin.strip_suffix(default_port).unwrap_or(&origin).to_owned()
}

/// There is no wildcard, because a browser would send its user's password for any site.
fn read_origins(values: &Values, problems: &mut Vec<Problem>) -> Vec<String> {
    let origins: Vec<String> = values.get(GATEWAY_ORIGINS).iter().map(|it| as_sent(it)).collect();
    for origin in &origins {
        let authority =
            origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://")).unwrap_or("");
        let is_valid = |it: char| it.is_ascii_alphanumeric() || "-._:[]".contains(it);
        if authority.is_empty() || !authority.chars().all(is_valid) {
            let why = format!("`{origin}` is not an origin, such as `https://app.example:8443`");
            problems.push(values.problem(GATEWAY_ORIGINS, why));
        }
    }
    origins
}

fn is_disabled(values: &Values, kind: GatewayKind) -> bool {
    let setting = SCHEMA_REGISTRY;
    kind == GatewayKind::SchemaRegistry && values.given(setting).is_some() && !values.get(setting)
}

fn choose_listener(node: &Node<'_>, kind: GatewayKind, address: &HttpListener) -> Result<String, String> {
    if is_disabled(node.values, kind) {
        return Err("`schema_registry` is false".to_owned());
    }
    if node.values.given(kind.setting()).is_none() {
        node.check_default_port(kind.setting())?;
        check_unclaimed(node, kind)?;
    }
    let keys = PortKeys {
        address: kind.setting(),
        listener: GATEWAY_LISTENER,
        allow_anonymous: GATEWAY_ALLOW_ANONYMOUS,
    };
    let listener = node.upstream(&keys, !address.is_loopback())?;
    Ok(listener.name.clone())
}

/// A port that the configuration names may be free at startup, and be needed later or by another node.
fn check_unclaimed(node: &Node<'_>, kind: GatewayKind) -> Result<(), String> {
    let (port, setting) = (kind.default_port(), kind.setting());
    let suffix = format!(":{port}");
    let names = KAFKA_ADDRESSES.map(|it| it.name).into_iter().chain(HTTP_ADDRESSES.map(|it| it.name));
    let mut given = names.filter_map(|name| node.values.given(name));
    let is_named = given.any(|given| given.text.split(',').any(|it| it.trim().ends_with(&suffix)));
    if is_named || node.listeners.iter().any(|listener| listener.port == port) {
        return Err(format!("the configuration has another use for port {port}; set `{setting}`"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::console::tests::{CONTROLLER, MUTUAL_TLS, SASL, load};

    /// Returns each gateway's address and listener, followed by the warnings; or the error.
    fn outcome(dev: bool, settings: &str) -> String {
        let config = match load(dev, &format!("console=false {settings}")) {
            Ok(config) => config,
            Err(error) => return format!("error: {error}"),
        };
        let served = config.gateways.iter().map(|it| format!("{} {}", it.address, it.listener));
        let warnings = config.warnings.iter().filter(|it| it.contains("REST") || it.contains("registry"));
        served.chain(warnings.cloned()).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn gateways_are_off_unless_configured_or_in_development() {
        assert_eq!(outcome(false, ""), "");
        assert_eq!(outcome(true, ""), "127.0.0.1:8081 PLAINTEXT; 127.0.0.1:8082 PLAINTEXT");
        assert_eq!(outcome(true, "rest_listen= schema_registry_listen="), "");
        assert_eq!(outcome(true, "schema_registry=false"), "127.0.0.1:8082 PLAINTEXT");
        assert!(
            outcome(false, "schema_registry=false schema_registry_listen=[::1]:3").starts_with("error: ")
        );
        assert_eq!(outcome(true, CONTROLLER), "");
        assert_eq!(outcome(false, "rest_listen=:3 gateway_allow_anonymous=true"), ":3 PLAINTEXT");
        assert_eq!(outcome(false, &format!("{SASL} rest_listen=[::1]:3")), "[::1]:3 SASL_PLAINTEXT");
        let chosen = format!("{SASL} rest_listen=[::1]:3 gateway_listener=plaintext");
        assert_eq!(outcome(false, &chosen), "[::1]:3 PLAINTEXT");
        assert!(outcome(false, &format!("{SASL} rest_listen=:3")).contains("passwords in clear text"));
    }

    #[test]
    fn a_default_port_yields_to_the_configuration() {
        for settings in
            ["http_listen=:8081", "advertised.listeners=PLAINTEXT://a:8081", "rest_listen=[::1]:8081"]
        {
            let outcome = outcome(true, settings);
            assert!(outcome.contains("another use for port 8081"), "{outcome}");
            assert!(!outcome.contains("127.0.0.1:8081"), "{outcome}");
        }
    }

    #[test]
    fn wider_access_is_an_error_unless_only_dev_enabled_the_gateway() {
        for (settings, reason) in [
            ("http_listen=127.0.0.1:3 http_login=true", "`http_login` is set"),
            ("gateway_listener=OTHER", "that all cores share: PLAINTEXT"),
            (MUTUAL_TLS, "requires client certificates"),
        ] {
            let (implied, explicit) =
                (outcome(true, settings), outcome(true, &format!("{settings} rest_listen=127.0.0.1:4")));
            assert!(implied.starts_with("the schema registry") && implied.contains(reason), "{implied}");
            assert!(explicit.starts_with("error: ") && explicit.contains(reason), "{explicit}");
        }
        assert!(outcome(false, "rest_listen=:3").contains("set `gateway_allow_anonymous=true`"));
        assert!(outcome(false, "gateway_hosts=a.example:80").contains("is not a host name"));
        assert!(outcome(false, "gateway_origins=*").contains("is not an origin"));
    }
}
