//! The Java system properties in `KAFKA_OPTS`, which Kafka's users set to specify JAAS files and Kerberos
//! settings.

use std::collections::BTreeMap;
use std::path::Path;

use crate::secret::Secret;

pub(crate) const JAAS_FILE: &str = "java.security.auth.login.config";
pub const KRB5_FILE: &str = "java.security.krb5.conf";
pub const KRB5_REALM: &str = "java.security.krb5.realm";

type ReadFile = fn(&Path) -> Result<Vec<u8>, String>;

/// System properties, and access to the files that they name. A file is read only when it is needed.
#[derive(Clone, Debug)]
pub struct JavaOptions {
    properties: BTreeMap<String, Secret>,
    read: ReadFile,
}

/// Properties that every JVM defines, and the environment variables with the same values.
const PREDEFINED: &[(&str, &str)] = &[("user.home", "HOME"), ("user.dir", "PWD"), ("user.name", "USER")];

impl JavaOptions {
    pub fn new(environment: &[(String, String)], read: ReadFile) -> Self {
        let variable =
            |name: &str| environment.iter().find(|(it, _)| it == name).map(|(_, text)| text.as_str());
        let predefined = PREDEFINED.iter().filter_map(|(property, name)| Some((*property, variable(name)?)));
        // Kafka: its scripts split the variable at whitespace and do not interpret quotes.
        let words = variable("KAFKA_OPTS").unwrap_or_default().split_ascii_whitespace();
        let given =
            words.filter_map(|word| word.strip_prefix("-D")).map(|it| it.split_once('=').unwrap_or((it, "")));
        let all = [("/", "/"), ("file.separator", "/")].into_iter().chain(predefined).chain(given);
        let properties = all.map(|(name, value)| (name.to_owned(), Secret(Some(value.to_owned()))));
        Self { properties: properties.collect(), read }
    }

    /// Reads the options from this process's environment and file system.
    #[allow(
        clippy::disallowed_methods,
        reason = "used by commands and at startup, before there is a reactor"
    )]
    pub fn of_process() -> Self {
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Self::new(&Vec::from_iter(environment), |path| std::fs::read(path).map_err(|error| error.to_string()))
    }

    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.0.as_deref()
    }

    /// Reads the file at `path`, which `property` specifies.
    pub fn read(&self, property: &str, path: &str) -> Result<Vec<u8>, String> {
        let content = (self.read)(Path::new(path));
        content
            .map_err(|error| format!("cannot read {path}, which `-D{property}` in KAFKA_OPTS names: {error}"))
    }

    /// Replaces each `${property}`. Returns `None` if one is undefined. As in Java, `${{...}}` and an
    /// unclosed `${` are left unchanged.
    pub(crate) fn expand(&self, text: &str) -> Option<String> {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let is_literal = after.starts_with('{');
            let Some((name, remainder)) = after.split_once(if is_literal { "}}" } else { "}" }) else {
                break;
            };
            if is_literal {
                expanded.push_str(&rest[..rest.len() - remainder.len()]);
            } else {
                expanded.extend([before, self.property(name)?]);
            }
            rest = remainder;
        }
        Some(expanded + rest)
    }

    /// The value of one of Kafka's `ssl.` settings in the JVM's default TLS context.
    pub(crate) fn ssl_default(&self, setting: &str) -> Option<&str> {
        self.property(match setting {
            "ssl.truststore.location" => "javax.net.ssl.trustStore",
            "ssl.truststore.password" => "javax.net.ssl.trustStorePassword",
            _ => return None,
        })
    }
}
