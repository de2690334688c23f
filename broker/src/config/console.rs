//! The settings of the console and its API. The console is a client of one listener, so these checks keep it
//! from admitting anybody whom that listener would keep out.

use std::collections::BTreeMap;

use security::sasl::Mechanism;
use security::sasl::settings::Sasl;

use super::listeners::{HttpListener, Listener, is_loopback};
use super::values::{Origin, Problem, Values};

const ENABLED: &str = "console";
const LISTENER: &str = "console_listener";
const HOSTS: &str = "console_hosts";
const CLIENT_AUTH: &str = "ssl.client.auth";

#[derive(Clone, Debug, Default)]
pub(crate) struct Console {
    /// Whether this node serves the console. `listener` then names one of its listeners.
    pub(crate) is_served: bool,
    /// Whether only `--dev` enabled it. It then never keeps a broker from starting.
    pub(crate) is_implied: bool,
    pub(crate) listener: Option<String>,
    pub(crate) allows_writes: bool,
    allows_anonymous: bool,
    /// The setting `console_hosts`.
    pub(crate) hosts: Vec<String>,
    /// This node's names in other settings.
    pub(crate) own_hosts: Vec<String>,
}

/// What the console's settings are checked against.
pub(super) struct Node<'a> {
    pub(super) values: &'a Values,
    pub(super) listeners: &'a [Listener],
    pub(super) sasl: &'a BTreeMap<String, Sasl>,
    pub(super) http: Option<&'a HttpListener>,
}

pub(super) fn read(node: &Node<'_>, problems: &mut Vec<Problem>, warnings: &mut Vec<String>) -> Console {
    let values = node.values;
    let mut console = Console {
        is_served: false,
        is_implied: values.given(ENABLED).is_some_and(|given| given.origin == Origin::Dev),
        listener: values.text(LISTENER).filter(|name| !name.is_empty()).map(|name| name.to_uppercase()),
        allows_writes: values.boolean("console_writes"),
        allows_anonymous: values.boolean("console_allow_anonymous"),
        hosts: values.list(HOSTS).unwrap_or_default(),
        own_hosts: Vec::new(),
    };
    if let Some(host) = console.hosts.iter().find(|host| host.contains([':', '/', '*'])) {
        let message =
            format!("`{host}` is not a host name: leave out the scheme and the port, and use no `*`");
        problems.push(values.problem(HOSTS, message));
    }
    // After an error, listeners that merely failed to parse would be reported as missing.
    if !values.boolean(ENABLED) || !problems.is_empty() {
        return console;
    }
    if !values.has_role("broker") {
        let warning = "the console is not served: this node is only a controller, and has no listener for \
                       clients; open a broker's console, which shows the controllers too";
        warnings.extend((!console.is_implied).then(|| warning.to_owned()));
        return console;
    }
    match node.choose_listener(&console).and_then(|it| node.check_access(&console, it).map(|()| it)) {
        Ok(listener) => {
            if listener.protocol.uses_sasl() && node.is_public() && !values.boolean("http_tls") {
                warnings.push("the console receives passwords in clear text: set `http_tls=true`".to_owned());
            }
            console.own_hosts.push(listener.advertised_host.clone());
            console
                .own_hosts
                .extend(node.http.map(|http| http.host().to_owned()).filter(|it| !it.is_empty()));
            Console { is_served: true, listener: Some(listener.name.clone()), ..console }
        }
        Err(why) if console.is_implied => {
            warnings.push(format!("the console is not served: {why}"));
            console
        }
        Err(why) => {
            problems.push(values.problem(ENABLED, format!("the console cannot be served: {why}")));
            console
        }
    }
}

impl Node<'_> {
    /// A per-core listener is unsuitable, because its clients may be shown cores instead of brokers.
    fn choose_listener(&self, console: &Console) -> Result<&Listener, String> {
        let candidates = || self.listeners.iter().filter(|it| !it.is_controller && it.core.is_none());
        let chosen = match &console.listener {
            Some(name) => candidates().find(|it| it.name == *name),
            None => candidates().find(|it| it.protocol.uses_sasl()).or_else(|| candidates().next()),
        };
        chosen.ok_or_else(|| {
            let names: Vec<&str> = candidates().map(|it| it.name.as_str()).collect();
            format!("`{LISTENER}` must be a client listener that all cores share: {}", names.join(", "))
        })
    }

    fn check_access(&self, console: &Console, listener: &Listener) -> Result<(), String> {
        let (values, name, uses_sasl) = (self.values, &listener.name, listener.protocol.uses_sasl());
        // Kafka: a SASL listener requests client certificates only if that is set for the listener.
        let requires_certificate = listener.protocol.is_encrypted()
            && (!uses_sasl || values.is_given_for(name, CLIENT_AUTH))
            && values
                .narrowed_to(name)
                .text(CLIENT_AUTH)
                .is_some_and(|it| it.eq_ignore_ascii_case("required"));
        let is_kerberos_only =
            self.sasl.get(name).is_some_and(|sasl| sasl.mechanisms.iter().all(|it| *it == Mechanism::Gssapi));
        let other_listener = format!("set `{LISTENER}` to a listener with SCRAM, PLAIN or OAUTHBEARER");
        Err(if self.http.is_none() && (values.boolean("http_tls") || values.boolean("http_login")) {
            "with `http_tls` or `http_login`, it needs `http_listen`".to_owned()
        } else if requires_certificate {
            format!("listener {name} requires client certificates, which it cannot pass on; {other_listener}")
        } else if uses_sasl && is_kerberos_only {
            format!("listener {name} offers only Kerberos, which it cannot pass on; {other_listener}")
        } else if !uses_sasl && values.boolean("http_login") {
            format!("`http_login` is set, but listener {name} has no authentication; {other_listener}")
        } else if !uses_sasl && self.is_public() && !console.allows_anonymous {
            format!(
                "listener {name} has no authentication, so whoever reaches `http_listen` could read all \
                 records; listen on 127.0.0.1, set `console_allow_anonymous=true`, or {other_listener}"
            )
        } else if uses_sasl && self.is_public() && console.is_implied {
            "`http_listen` is not a loopback address; set `console=true` to serve it there".to_owned()
        } else {
            return Ok(());
        })
    }

    fn is_public(&self) -> bool {
        self.http.is_some_and(|http| !is_loopback(http.host()))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{CommandLine, Config, Sources};

    const SASL: &str = "listeners=PLAINTEXT://:1,SASL_PLAINTEXT://:2 sasl.enabled.mechanisms=SCRAM-SHA-256";
    const MUTUAL_TLS: &str = "listeners=SSL://:1 ssl.keystore.location=/k ssl.truststore.location=/t \
                              ssl.client.auth=required";
    const CONTROLLER: &str = "process.roles=controller node.id=1 controller.listener.names=CONTROLLER \
                              listeners=CONTROLLER://127.0.0.1:1 controller.quorum.voters=1@127.0.0.1:1";

    /// Returns the console's listener or `off`, followed by its warnings; or the error.
    fn outcome(dev: bool, settings: &str) -> String {
        let settings = settings.split_whitespace().map(str::to_owned).collect();
        let sources = Sources {
            file: None,
            environment: Vec::new(),
            command_line: &CommandLine { dev, settings, ..CommandLine::default() },
            cpus: 2,
            host_name: "here",
            read: |_| Err("there are no files".to_owned()),
            resolve: |_| None,
        };
        Config::load(&sources).map_or_else(
            |error| format!("error: {error}"),
            |config| {
                let listener = config.console.listener.filter(|_| config.console.is_served);
                let warnings = config.warnings.into_iter().filter(|it| it.contains("console"));
                [listener.unwrap_or("off".to_owned())]
                    .into_iter()
                    .chain(warnings)
                    .collect::<Vec<_>>()
                    .join(": ")
            },
        )
    }

    #[test]
    fn the_console_prefers_a_listener_with_authentication() {
        assert_eq!(outcome(false, ""), "off");
        assert_eq!(outcome(true, "console=false"), "off");
        assert_eq!(outcome(true, ""), "PLAINTEXT");
        assert_eq!(outcome(true, SASL), "SASL_PLAINTEXT");
        assert_eq!(outcome(true, &format!("{SASL} console_listener=plaintext")), "PLAINTEXT");
        assert_eq!(outcome(true, "http_listen=:3 console_allow_anonymous=true"), "PLAINTEXT");
        let public = outcome(false, &format!("{SASL} console=true http_listen=:3"));
        assert!(
            public.starts_with("SASL_PLAINTEXT: the console receives passwords in clear text"),
            "{public}"
        );
    }

    #[test]
    fn wider_access_is_an_error_unless_only_dev_enabled_the_console() {
        for (settings, reason) in [
            ("http_listen=0.0.0.0:3", "whoever reaches `http_listen`"),
            ("http_listen=127.0.0.1:3 http_login=true", "`http_login` is set"),
            ("http_tls=true", "it needs `http_listen`"),
            ("console_listener=OTHER", "that all cores share: PLAINTEXT"),
            (MUTUAL_TLS, "requires client certificates"),
        ] {
            let (implied, explicit) =
                (outcome(true, settings), outcome(true, &format!("{settings} console=true")));
            assert!(implied.starts_with("off: ") && implied.contains(reason), "{implied}");
            assert!(explicit.starts_with("error: ") && explicit.contains(reason), "{explicit}");
        }
        assert!(outcome(true, &format!("{SASL} http_listen=:3")).starts_with("off: "));
        assert!(outcome(false, "console_hosts=a.example:80").contains("is not a host name"));
    }

    #[test]
    fn a_controller_explains_why_it_has_no_console() {
        assert_eq!(outcome(true, CONTROLLER), "off");
        let explicit = outcome(false, &format!("{CONTROLLER} console=true"));
        assert!(
            explicit.starts_with("off: the console is not served: this node is only a controller"),
            "{explicit}"
        );
    }
}
