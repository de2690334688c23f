//! The variables and files with which Bitnami's image sets up SASL and TLS. They supply only settings that no
//! layer has. Bitnami's default users and passwords are well known, so they are not adopted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use security::java_options::JavaOptions;

use super::file::Entry;
use super::keys::*;
use super::listeners::{self, Declared};
use super::providers::ExternalSources;
use super::sasl::JAAS_FILE;
use super::values::{Origin, Problem, Values};

pub(crate) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
const USERS: &str = "KAFKA_CLIENT_USERS";
const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const INTER_BROKER: [&str; 2] = ["KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD"];
const CONTROLLER: [&str; 2] = ["KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD"];
const STORE_TYPE: &str = "KAFKA_TLS_TYPE";
const STORE_PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const TRUST_STORE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";
const VARIABLES: &[&str] = &[
    USERS,
    PASSWORDS,
    INTER_BROKER[0],
    INTER_BROKER[1],
    CONTROLLER[0],
    CONTROLLER[1],
    STORE_TYPE,
    STORE_PASSWORD,
    TRUST_STORE,
];
/// With this suffix, a variable names a file that contains the value.
const FROM_FILE: &str = "_FILE";
const CONFIG_DIRS: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];
/// Stands in for the content of a file on another machine.
const PLACEHOLDER: &str = "placeholder";

const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

/// Whether this module reads `variable`, which then is not the name of a setting.
pub(crate) fn reads(variable: &str) -> bool {
    VARIABLES.contains(&variable)
        || variable.strip_suffix(FROM_FILE).is_some_and(|it| VARIABLES.contains(&it))
}

/// The settings that Bitnami's image would add.
#[derive(Default)]
pub(crate) struct Additions {
    pub entries: Vec<Entry>,
    pub problems: Vec<Problem>,
    pub warnings: Vec<String>,
    variables: BTreeMap<&'static str, String>,
    used: BTreeSet<&'static str>,
}

impl Additions {
    pub(crate) fn to(values: &Values, cores: &[Values], external: &ExternalSources<'_>) -> Self {
        let mut additions = Self::default();
        additions.read_variables(external);
        let listeners = listeners::declared(values, cores);
        let has_key = |it: &Declared| listeners::has_key(&values.narrowed_to(&it.name));
        let encrypted: Vec<_> = listeners.iter().filter(|it| it.protocol.is_encrypted()).collect();
        if encrypted.iter().copied().any(has_key) {
            additions.require_certificates(values, external);
        } else if !encrypted.is_empty() {
            additions.add_stores(values, external);
        }
        let with_sasl: Vec<_> = listeners.iter().filter(|it| it.protocol.uses_sasl()).collect();
        if !with_sasl.is_empty() && !additions.finds_jaas_file(external) {
            additions.add_users(values, &with_sasl, external.is_offline);
        }
        let unused = additions.variables.keys().filter(|name| !additions.used.contains(*name));
        let unused: Vec<&str> = unused.copied().collect();
        if !unused.is_empty() {
            let why = "they are incomplete, no listener needs them, or a setting takes precedence";
            additions.warnings.push(format!("variables ignored, because {why}: {}", unused.join(", ")));
        }
        additions
    }

    fn read_variables(&mut self, external: &ExternalSources<'_>) {
        let get = |name: &str| {
            let found = external.environment.iter().find(|(it, text)| it == name && !text.is_empty());
            found.map(|(_, text)| text.clone())
        };
        for &name in VARIABLES {
            let file_variable = format!("{name}{FROM_FILE}");
            let text = match get(&file_variable) {
                Some(path) => self.read(&file_variable, &path, external),
                None => get(name),
            };
            self.variables.extend(text.map(|text| (name, text)));
        }
    }

    /// Returns the path of the mounted key store. Offline, Bitnami's variables suggest that there is one.
    fn key_store(&self, external: &ExternalSources<'_>) -> Option<String> {
        let is_pem = self.variables.get(STORE_TYPE).is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
        let name = if is_pem { "certs/kafka.keystore.pem" } else { "certs/kafka.keystore.jks" };
        if external.is_offline && external.environment.iter().any(|it| it.0.starts_with(BITNAMI_PREFIX)) {
            return Some(format!("{}/{name}", CONFIG_DIRS[0]));
        }
        mounted(name, external)
    }

    /// Bitnami's image requires client certificates even if variables name the stores. It leaves a mounted
    /// `server.properties` as it is.
    fn require_certificates(&mut self, values: &Values, external: &ExternalSources<'_>) {
        let Some(key_store) = self.key_store(external) else { return };
        let is_from_variables = values.given(LISTENERS).is_some_and(
            |it| matches!(&it.origin, Origin::KafkaVariable(name) if name.starts_with(BITNAMI_PREFIX)),
        );
        if !is_from_variables || values.given(SSL_CLIENT_AUTH).is_some() {
            return;
        }
        self.add(STORE_TYPE, "ssl.client.auth", "required".to_owned());
        let mut names =
            values.iter().map(|(name, _)| name).chain(values.scoped().into_iter().map(|it| it.name));
        if !names.any(|name| ["ssl.truststore.location", "ssl.truststore.certificates"].contains(&name)) {
            let trust_store = self.trust_store(&key_store);
            self.add(STORE_TYPE, "ssl.truststore.location", trust_store);
        }
    }

    fn trust_store(&mut self, key_store: &str) -> String {
        self.used.extend([STORE_TYPE, TRUST_STORE]);
        self.variables
            .get(TRUST_STORE)
            .cloned()
            .unwrap_or_else(|| key_store.replace("keystore", "truststore"))
    }

    fn add_stores(&mut self, values: &Values, external: &ExternalSources<'_>) {
        let Some(key_store) = self.key_store(external) else { return };
        let is_pem = Path::new(&key_store).extension().is_some_and(|it| it == "pem");
        self.used.insert(STORE_PASSWORD);
        let trust_store = self.trust_store(&key_store);
        let password = self.variables.get(STORE_PASSWORD).cloned();
        let has_trust_store = values.given(SSL_TRUSTSTORE_CERTIFICATES).is_some();
        let mut settings = vec![
            ("ssl.client.auth", Some("required".to_owned())),
            ("ssl.truststore.location", (!has_trust_store).then_some(trust_store)),
            ("ssl.key.password", password.clone()),
        ];
        if is_pem {
            let key = key_store.replace(".pem", ".key");
            settings.push(("ssl.keystore.key", self.read(STORE_TYPE, &key, external)));
            settings.push(("ssl.keystore.certificate.chain", self.read(STORE_TYPE, &key_store, external)));
        } else {
            settings.push(("ssl.keystore.location", Some(key_store)));
            settings.push(("ssl.keystore.password", password.clone()));
            settings.push(("ssl.truststore.password", password));
        }
        for (name, text) in settings {
            if let Some(text) = text.filter(|_| values.given(name).is_none()) {
                self.add(STORE_TYPE, name, text);
            }
        }
    }

    /// Whether there is a JAAS file, which replaces the users in variables.
    fn finds_jaas_file(&mut self, external: &ExternalSources<'_>) -> bool {
        if JavaOptions::new(external.environment, external.read).property(JAAS_FILE).is_some() {
            return true;
        }
        let Some(path) = mounted("kafka_jaas.conf", external) else { return false };
        self.warnings.push(format!("{path} is not read: set KAFKA_OPTS=-D{JAAS_FILE}={path}"));
        true
    }

    fn add_users(&mut self, values: &Values, listeners: &[&Declared], is_offline: bool) {
        let clients = self.clients(is_offline);
        let inter_broker = values.get(INTER_BROKER_LISTENER_NAME).unwrap_or_else(|| "INTERNAL".to_owned());
        for listener in listeners {
            let role = match listener.is_controller {
                true => Some(CONTROLLER),
                false => listener.name.eq_ignore_ascii_case(&inter_broker).then_some(INTER_BROKER),
            };
            let own = role.and_then(|names| Some((names, self.pair(names)?)));
            let mut users = if listener.is_controller { Vec::new() } else { clients.clone() };
            users.extend(own.iter().map(|(_, user)| user.clone()));
            let name = listener.name.to_lowercase();
            let has_jaas = values.given(SASL_JAAS_CONFIG).is_some()
                || values.scoped().iter().any(|it| it.listener == name && it.name == SASL_JAAS_CONFIG.name);
            if users.is_empty() || has_jaas {
                continue;
            }
            self.used.extend(own.iter().flat_map(|(names, _)| *names));
            if !listener.is_controller && !clients.is_empty() {
                self.used.extend([USERS, PASSWORDS]);
            }
            let entry = jaas_entry(own.as_ref().map(|(_, user)| user), &users);
            self.add(USERS, &format!("listener.name.{name}.{SASL_JAAS_CONFIG}"), entry);
        }
        if self.used.iter().any(|name| name.contains("USER")) {
            self.enable_mechanisms(values);
        }
    }

    fn enable_mechanisms(&mut self, values: &Values) {
        let given = values.given(SASL_ENABLED_MECHANISMS).map(|given| given.text.as_str());
        if given.is_none() {
            self.add(USERS, SASL_ENABLED_MECHANISMS.name, DEFAULT_MECHANISMS.to_owned());
        }
        if self.used.contains(USERS) && given.unwrap_or(DEFAULT_MECHANISMS).contains("SCRAM") {
            self.warnings.push(format!(
                "the users in {USERS} can authenticate only with PLAIN: create SCRAM credentials with \
                 `millstream user add` or `millstream format --add-scram`"
            ));
        }
    }

    /// Returns the names and passwords of the clients.
    fn clients(&mut self, is_offline: bool) -> Vec<(String, String)> {
        let Some((users, passwords)) = self.pair([USERS, PASSWORDS]) else { return Vec::new() };
        let split = |text: &str| -> Vec<String> {
            text.split([',', ';', ' ', '\t', '\n']).filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        let is_unread = is_offline && (users == PLACEHOLDER || passwords == PLACEHOLDER);
        let (users, passwords) = (split(&users), split(&passwords));
        if users.len() != passwords.len() && !is_unread {
            self.fail(PASSWORDS, format!("there must be one password for each user in {USERS}"));
        }
        users.into_iter().zip(passwords).collect()
    }

    fn pair(&self, [first, second]: [&str; 2]) -> Option<(String, String)> {
        Some((self.variables.get(first)?.clone(), self.variables.get(second)?.clone()))
    }

    fn read(&mut self, variable: &str, path: &str, external: &ExternalSources<'_>) -> Option<String> {
        if external.is_offline {
            return Some(PLACEHOLDER.to_owned());
        }
        match external.read_text(Path::new(path)) {
            Ok(text) => Some(text.trim_end_matches('\n').to_owned()),
            Err(why) => {
                self.fail(variable, format!("cannot read {path}: {why}"));
                None
            }
        }
    }

    fn add(&mut self, variable: &str, name: &str, text: String) {
        self.entries.push(Entry::at(Origin::KafkaVariable(variable.to_owned()), name, text));
    }

    fn fail(&mut self, variable: &str, message: String) {
        self.problems.push(Problem { origin: Origin::KafkaVariable(variable.to_owned()), message });
    }
}

/// Returns the path of a file that is mounted where Bitnami's image looks for it.
fn mounted(name: &str, external: &ExternalSources<'_>) -> Option<String> {
    let mut paths = CONFIG_DIRS.into_iter().map(|dir| format!("{dir}/{name}"));
    paths.find(|path| !external.is_offline && (external.resolve)(Path::new(path)).is_some())
}

/// Formats a JAAS entry that admits `users`. `own` is this node's identity towards other nodes.
fn jaas_entry(own: Option<&(String, String)>, users: &[(String, String)]) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let own = own.map(|(name, password)| format!("username={} password={}", quoted(name), quoted(password)));
    let user = |(name, password): &(String, String)| {
        format!("{}={}", quoted(&format!("user_{name}")), quoted(password))
    };
    let options: Vec<String> = own.into_iter().chain(users.iter().map(user)).collect();
    format!("PlainLoginModule required {};", options.join(" "))
}

#[cfg(test)]
mod tests {
    use crate::providers::ResolvePath;
    use crate::{CommandLine, Config, Sources};

    const SASL: &str = "KAFKA_CFG_LISTENERS=CLIENT://:1,INTERNAL://:2 \
                        KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT";
    const NO_FILES: ResolvePath = |_| None;

    fn load(variables: &str, resolve: ResolvePath) -> Result<Config, String> {
        load_with(variables, resolve, &CommandLine::default())
    }

    fn load_with(
        variables: &str,
        resolve: ResolvePath,
        command_line: &CommandLine,
    ) -> Result<Config, String> {
        let pairs =
            variables.split(' ').chain(["MILLSTREAM_IN_IMAGE=true"]).filter_map(|it| it.split_once('='));
        let sources = Sources {
            file: None,
            environment: pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect(),
            command_line,
            cpus: 1,
            host_name: "here",
            read: |path| Ok(format!("{}\n", path.extension().ok_or("No such file")?.display()).into_bytes()),
            resolve,
        };
        Config::load(&sources).map_err(|error| error.to_string())
    }

    fn users(config: &Config, listener: &str) -> String {
        let users = config.sasl[listener].users.iter();
        let mut users: Vec<_> =
            users.map(|(name, it)| format!("{name}:{}", it.0.as_deref().unwrap())).collect();
        users.sort();
        users.join(" ")
    }

    #[test]
    fn users_come_from_variables_and_have_no_defaults() {
        let given = "KAFKA_CLIENT_USERS=alice,bob KAFKA_CLIENT_PASSWORDS=a\"\\,b KAFKA_INTER_BROKER_USER=node \
                     KAFKA_INTER_BROKER_PASSWORD_FILE=/run/secret.n";
        let config = load(&format!("{SASL} {given}"), NO_FILES).unwrap();
        assert_eq!(users(&config, "CLIENT"), "alice:a\"\\ bob:b");
        assert_eq!(users(&config, "INTERNAL"), "alice:a\"\\ bob:b node:n");
        assert!(
            matches!(&config.warnings[..], [it] if it.contains("only with PLAIN")),
            "{:?}",
            config.warnings
        );

        let plain = format!("{SASL} KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN");
        assert!(load(&format!("{plain} KAFKA_CLIENT_USERS=user"), NO_FILES).unwrap_err().contains("PLAIN"));
        let uneven = load(&format!("{plain} KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=c"), NO_FILES);
        assert!(uneven.unwrap_err().contains("one password for each user"));
        let own = "KAFKA_CFG_SASL_JAAS_CONFIG=PlainLoginModule\trequired\tuser_carol=c;";
        let config = load(&format!("{plain} {given} {own}"), NO_FILES).unwrap();
        assert_eq!(users(&config, "CLIENT"), "carol:c");
        assert!(config.warnings[0].contains("KAFKA_CLIENT_USERS"), "{:?}", config.warnings);
    }

    #[test]
    fn controller_gets_its_user_from_variables() {
        let variables = "KAFKA_CFG_PROCESS_ROLES=controller KAFKA_CFG_NODE_ID=0 \
                         KAFKA_CFG_LISTENERS=CONTROLLER://:1 \
                         KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@a:1,1@b:1 \
                         KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER \
                         KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SASL_PLAINTEXT \
                         KAFKA_CONTROLLER_USER=node KAFKA_CONTROLLER_PASSWORD=p";
        let config = load(variables, NO_FILES).unwrap();
        assert_eq!(users(&config, "CONTROLLER"), "node:p");
        assert_eq!(config.warnings, [""; 0]);
    }

    #[test]
    fn mounted_stores_are_used_and_require_client_certificates() {
        let mounted: ResolvePath = |path| path.starts_with("/opt/bitnami").then(|| path.to_owned());
        let check = |variables: &str, expected: &[(&str, &str)]| {
            let config = load(&format!("KAFKA_CFG_LISTENERS=SSL://:1 {variables}"), mounted).unwrap();
            for (name, text) in expected {
                assert_eq!(config.values.given(name).unwrap().text, *text, "{name}");
            }
            assert_eq!(config.warnings, [""; 0]);
        };
        check(
            "KAFKA_CERTIFICATE_PASSWORD=p",
            &[
                ("ssl.keystore.location", "/opt/bitnami/kafka/config/certs/kafka.keystore.jks"),
                ("ssl.truststore.location", "/opt/bitnami/kafka/config/certs/kafka.truststore.jks"),
                ("ssl.keystore.password", "p"),
                ("ssl.client.auth", "required"),
            ],
        );
        check(
            "KAFKA_TLS_TYPE=PEM KAFKA_TLS_CLIENT_AUTH=none KAFKA_TLS_TRUSTSTORE_FILE=/ca.pem",
            &[
                ("ssl.keystore.key", "key"),
                ("ssl.keystore.certificate.chain", "pem"),
                ("ssl.truststore.location", "/ca.pem"),
                ("ssl.client.auth", "none"),
            ],
        );
        check(
            "KAFKA_CFG_SSL_KEYSTORE_LOCATION=/own.jks",
            &[
                ("ssl.keystore.location", "/own.jks"),
                ("ssl.truststore.location", "/opt/bitnami/kafka/config/certs/kafka.truststore.jks"),
                ("ssl.client.auth", "required"),
            ],
        );
    }

    #[test]
    fn offline_check_assumes_the_files_of_the_other_machine() {
        let offline = CommandLine { is_offline: true, ..CommandLine::default() };
        for variables in [
            &*format!("{SASL} KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS_FILE=/missing"),
            "KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_CERTIFICATE_PASSWORD_FILE=/missing",
            "KAFKA_CFG_LISTENERS=SSL://:1 KAFKA_TLS_TYPE=PEM",
        ] {
            assert_eq!(load_with(variables, NO_FILES, &offline).err(), None, "{variables}");
            assert!(load(variables, NO_FILES).is_err(), "{variables}");
        }
    }

    #[test]
    fn listeners_named_after_a_sasl_protocol_need_no_double_underscore() {
        let variables = "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN \
                         KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=\
                         PlainLoginModule\trequired\tuser_a=b;";
        assert_eq!(users(&load(variables, NO_FILES).unwrap(), "SASL_PLAINTEXT"), "a:b");
    }
}
