//! The settings of the console and its API.

mod single_sign_on;

use security::sasl::settings::SingleSignOn;

use super::keys::*;
use super::listeners::Listener;
use super::upstream::{Node, PortKeys};
use super::values::{Origin, Problem};

const KEYS: PortKeys =
    PortKeys { address: HTTP_LISTEN, listener: CONSOLE_LISTENER, allow_anonymous: CONSOLE_ALLOW_ANONYMOUS };

#[derive(Clone, Debug, Default)]
pub struct Console {
    /// Whether this node serves the console. `listener` then names one of its listeners.
    pub is_served: bool,
    /// Whether only `--dev` enabled it. It then never keeps a broker from starting.
    pub is_implied: bool,
    pub listener: Option<String>,
    pub allows_writes: bool,
    /// The setting `console_hosts`, and the host of single sign-on's redirect URL.
    pub hosts: Vec<String>,
    /// This node's names in other settings.
    pub own_hosts: Vec<String>,
    pub single_sign_on: Option<SingleSignOn>,
}

pub(crate) fn read(node: &Node<'_>, problems: &mut Vec<Problem>, warnings: &mut Vec<String>) -> Console {
    let values = node.values;
    let is_from_dev = |key| values.given(key).is_some_and(|given| given.origin == Origin::Dev);
    let mut console = Console {
        is_served: false,
        is_implied: is_from_dev(CONSOLE),
        listener: node.listener_name(KEYS.listener),
        // `--dev` alone does not let other machines change anything.
        allows_writes: values.get(CONSOLE_WRITES) && !(is_from_dev(CONSOLE_WRITES) && is_public(node)),
        hosts: node.host_names(CONSOLE_HOSTS, problems),
        own_hosts: Vec::new(),
        single_sign_on: None,
    };
    // After an error, listeners that merely failed to parse would be reported as missing.
    if !values.get(CONSOLE) || !problems.is_empty() {
        return console;
    }
    if !values.has_role("broker") {
        let warning = "the console is not served: this node is only a controller, and has no listener for \
                       clients; open a broker's console, which shows the controllers too";
        warnings.extend((!console.is_implied).then(|| warning.to_owned()));
        return console;
    }
    let chosen = choose_listener(node, console.is_implied)
        .and_then(|listener| Ok((listener, single_sign_on::read(node, listener, warnings)?)));
    match chosen {
        Ok((listener, single_sign_on)) => {
            console.own_hosts.push(listener.advertised_host.clone());
            console
                .own_hosts
                .extend(node.http.map(|http| http.host().to_owned()).filter(|it| !it.is_empty()));
            let redirect_host = single_sign_on.as_ref().and_then(|it| single_sign_on::host(&it.redirect_url));
            console.hosts.extend(redirect_host.map(str::to_owned));
            Console { is_served: true, listener: Some(listener.name.clone()), single_sign_on, ..console }
        }
        Err(why) if console.is_implied => {
            warnings.push(format!("the console is not served: {why}"));
            console
        }
        Err(why) => {
            problems.push(values.problem(CONSOLE, format!("the console cannot be served: {why}")));
            console
        }
    }
}

fn choose_listener<'a>(node: &'a Node<'_>, is_implied: bool) -> Result<&'a Listener, String> {
    node.check_default_port(KEYS.address)?;
    let listener = node.upstream(&KEYS, is_public(node))?;
    if listener.protocol.uses_sasl() && is_public(node) && is_implied {
        return Err(
            "`http_listen` is not a loopback address; set `console=true` to serve it there".to_owned()
        );
    }
    Ok(listener)
}

fn is_public(node: &Node<'_>) -> bool {
    node.http.is_some_and(|http| !http.is_loopback())
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::{CommandLine, Config, ConfigError, Sources};

    pub(crate) const SASL: &str =
        "listeners=PLAINTEXT://:1,SASL_PLAINTEXT://:2 sasl.enabled.mechanisms=SCRAM-SHA-256";
    pub(crate) const MUTUAL_TLS: &str = "listeners=SSL://:1 ssl.keystore.location=/k ssl.truststore.location=/t \
                              ssl.client.auth=required";
    pub(crate) const CONTROLLER: &str = "process.roles=controller node.id=1 controller.listener.names=CONTROLLER \
                              listeners=CONTROLLER://127.0.0.1:1 controller.quorum.voters=1@127.0.0.1:1";

    pub(crate) fn load(dev: bool, settings: &str) -> Result<Config, ConfigError> {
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
        Config::load(&sources)
    }

    /// Returns the console's listener or `off`, followed by its warnings; or the error.
    fn outcome(dev: bool, settings: &str) -> String {
        load(dev, settings).map_or_else(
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
        assert!(public.starts_with("error: ") && public.contains("passwords in clear text"), "{public}");
        assert_eq!(
            outcome(false, &format!("{SASL} console=true http_listen=:3 http_tls=false")),
            "SASL_PLAINTEXT"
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
    fn a_login_for_metrics_needs_a_decision_on_tls() {
        assert!(outcome(false, "http_listen=:3 http_login=true").contains("passwords in clear text"));
        assert_eq!(outcome(false, "http_listen=:3 http_login=true http_tls=false"), "off");
    }

    #[test]
    fn dev_allows_writes_only_on_loopback() {
        let allows_writes = |dev, settings: &str| load(dev, settings).unwrap().console.allows_writes;
        let public = "http_listen=:3 console_allow_anonymous=true";
        assert!(allows_writes(true, "") && allows_writes(true, &format!("{public} console_writes=true")));
        assert!(!allows_writes(true, public) && !allows_writes(true, "console_writes=false"));
        assert!(!allows_writes(false, "console=true http_listen=127.0.0.1:3"));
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
