//! Client settings as text: parsed from files and flags, combined, and resolved to addresses and a security
//! protocol. Nothing here does I/O.

use std::collections::BTreeMap;
use std::path::Path;

use cluster::metadata::SecurityProtocol;

use super::names::{self, BOOTSTRAP, Dialect, MECHANISM, PROTOCOL, VERIFICATION, Value};
use crate::properties::{self, BAD_ESCAPE};
use crate::web;

/// Client settings by name. It has no `Debug`, because values may be secrets.
#[derive(Clone, Default)]
pub struct ClientProperties {
    values: BTreeMap<String, String>,
    /// The names or lines of the settings that have no effect.
    ignored: Vec<String>,
    /// rpk has no `security.protocol`: its options enable TLS and SASL themselves.
    implied_tls: Option<bool>,
    implies_sasl: bool,
    /// `ssl.protocol`, which only a measurement has reason to follow.
    tls_version_max: Option<String>,
}

/// A setting of a file: line number, name and value.
type Entry = (usize, String, String);

impl ClientProperties {
    /// Parses a file of a Java client or of librdkafka. The names of its settings show which it is.
    pub fn parse_file(bytes: &[u8]) -> Result<Self, String> {
        let text = properties::decode(bytes).map_err(|error| error.to_string())?;
        let entries = librdkafka_entries(&text).map_or_else(|| java_entries(&text), Ok)?;
        check_no_provider_references(&entries)?;
        let mut parsed = Self::default();
        for (line, name, value) in entries {
            if !parsed.insert(&name, &value) {
                parsed.ignored.push(if names::is_printable(&name) { name } else { format!("line {line}") });
            }
        }
        parsed.prefer_java_forms();
        Ok(parsed)
    }

    /// Parses `KEY=VALUE` arguments with the names of Java, librdkafka or rpk.
    pub fn parse_flags(flags: &[String]) -> Result<Self, String> {
        let mut parsed = Self::default();
        for (number, flag) in (1..).zip(flags) {
            let (name, value) = flag.split_once('=').ok_or("a setting must have the form KEY=VALUE")?;
            if parsed.insert_rpk_option(name, value)? || parsed.insert(name, value) {
                continue;
            }
            let shown =
                if names::is_printable(name) { name.to_owned() } else { format!("-X number {number}") };
            if ["security.", "ssl.", "sasl.", "tls."].iter().any(|prefix| name.starts_with(prefix)) {
                return Err(format!("`{shown}` is not a supported security setting"));
            }
            parsed.ignored.push(shown);
        }
        parsed.prefer_java_forms();
        Ok(parsed)
    }

    /// The inverse of [`Self::values`].
    pub fn from_values(values: &BTreeMap<String, String>) -> Self {
        let mut parsed = Self::default();
        for (name, value) in values {
            if !parsed.insert(name, value) {
                parsed.ignored.push(name.escape_debug().to_string());
            }
        }
        parsed
    }

    /// Returns false if the setting is unknown.
    fn insert(&mut self, name: &str, value: &str) -> bool {
        let name = names::canonical(name);
        let kind = names::value_of(name);
        if name == "ssl.protocol" {
            self.tls_version_max = Some(value.trim().to_owned());
        }
        if names::is_redundant(name, value) {
            return true;
        }
        if kind.is_none() && !names::is_unsupported(name) {
            return false;
        }
        let value = if kind == Some(Value::Secret) { value } else { value.trim() };
        self.values.insert(name.to_owned(), value.to_owned());
        true
    }

    fn insert_rpk_option(&mut self, name: &str, value: &str) -> Result<bool, String> {
        match name {
            "tls.enabled" => {
                self.implied_tls = Some(boolean(name, value)?);
                return Ok(true);
            }
            "tls.insecure_skip_verify" => {
                self.insert(VERIFICATION, &(!boolean(name, value)?).to_string());
            }
            _ => {
                let alias = names::RPK_ALIASES.iter().find(|(alias, _)| *alias == name);
                let Some((_, setting)) = alias else { return Ok(false) };
                self.insert(setting, value);
            }
        }
        if name.starts_with("tls.") {
            self.implied_tls.get_or_insert(true);
        }
        self.implies_sasl |= name == "user";
        Ok(true)
    }

    /// A file that serves both kinds of clients is read as Java reads it.
    fn prefer_java_forms(&mut self) {
        for forms in names::ALTERNATIVES {
            let (librdkafka, java): (Vec<&[&str]>, Vec<&[&str]>) =
                forms.iter().copied().partition(|form| names::dialect_of(form[0]) == Dialect::Librdkafka);
            if java.iter().any(|form| self.get(form[0]).is_some()) {
                let removed = librdkafka.concat().into_iter().filter_map(|it| self.values.remove_entry(it));
                self.ignored.extend(removed.map(|(name, _)| name));
            }
        }
    }

    /// Adds settings that take precedence. A store or password replaces the previous one in any form.
    pub fn overlay(&mut self, upper: Self) {
        for forms in names::ALTERNATIVES {
            let is_given = |form: &[&str]| form.iter().any(|name| upper.get(name).is_some());
            if forms.iter().any(|form| is_given(form)) {
                for name in forms.iter().filter(|form| !is_given(form)).flat_map(|form| form.iter()) {
                    self.values.remove(*name);
                }
            }
        }
        self.values.extend(upper.values);
        self.ignored.extend(upper.ignored);
        self.implied_tls = upper.implied_tls.or(self.implied_tls);
        self.implies_sasl |= upper.implies_sasl;
    }

    pub fn set_bootstrap(&mut self, addresses: &str) {
        self.insert(BOOTSTRAP, addresses);
    }

    pub fn bootstrap(&self) -> Option<&str> {
        self.get(BOOTSTRAP)
    }

    pub fn tls_version_max(&self) -> Option<&str> {
        self.tls_version_max.as_deref()
    }

    /// Determines `security.protocol`, removes the schemes from the addresses, and calls [`Self::check`].
    pub fn resolve(&mut self) -> Result<Vec<String>, String> {
        let addresses = split_addresses(self.bootstrap().unwrap_or_default())?;
        let protocol = self.choose_protocol(addresses.iter().filter_map(|(scheme, _)| scheme.as_deref()))?;
        let addresses: Vec<String> = addresses.into_iter().map(|(_, address)| address).collect();
        self.insert(BOOTSTRAP, &addresses.join(","));
        self.insert(PROTOCOL, protocol);
        if self.implies_sasl && self.get(MECHANISM).is_none() {
            self.insert(MECHANISM, "SCRAM-SHA-256");
        }
        self.check()
    }

    /// Rejects unsupported security settings. Returns warnings about the settings that have no effect or weaken
    /// security.
    pub fn check(&self) -> Result<Vec<String>, String> {
        let (is_encrypted, uses_sasl) = self.security();
        let protocol = protocol_name(is_encrypted, uses_sasl);
        let is_unused =
            |name: &&str| names::is_for_tls(name) && !is_encrypted || names::is_for_sasl(name) && !uses_sasl;
        let given = self.values.keys().map(String::as_str).filter(|name| self.get(name).is_some());
        let (unused, used): (Vec<&str>, Vec<&str>) = given.partition(is_unused);
        if let Some(name) = used.iter().find(|name| names::is_unsupported(name)) {
            return Err(format!("`{name}` is not supported; remove it to connect without it"));
        }
        let mut warnings = Vec::new();
        if !self.ignored.is_empty() {
            warnings.push(format!("these settings are ignored: {}", self.ignored.join(", ")));
        }
        if !unused.is_empty() {
            warnings.push(format!("`{PROTOCOL}` is {protocol}, which does not use {}", unused.join(", ")));
        }
        if is_encrypted && !self.verifies_certificates()? {
            warnings
                .push("certificate verification is disabled, so any server can pose as the broker".into());
        }
        Ok(warnings)
    }

    /// The protocol is never weaker than the scheme of an address.
    fn choose_protocol<'a>(&self, schemes: impl Iterator<Item = &'a str>) -> Result<&'static str, String> {
        let configured = self.get(PROTOCOL);
        if let Some(name) = configured.filter(|name| security_of(name).is_none()) {
            return Err(format!(
                "`{PROTOCOL}`: {name} is not a valid security protocol; use PLAINTEXT, SSL, SASL_PLAINTEXT or \
                 SASL_SSL"
            ));
        }
        let (tls, sasl) = self.security();
        let (mut tls, mut sasl) = (self.implied_tls.unwrap_or(tls), sasl || self.implies_sasl);
        for scheme in schemes {
            let (needs_tls, needs_sasl) = match security_of(scheme) {
                Some(needs) => needs,
                // Kafka: Java clients accept the name of a listener here.
                None if configured.is_some() && !scheme.starts_with("HTTP") => continue,
                None => {
                    return Err(format!(
                        "the scheme {scheme}:// of a bootstrap address is not a security protocol; write \
                         HOST:PORT, optionally after PLAINTEXT://, SSL://, SASL_PLAINTEXT:// or SASL_SSL://"
                    ));
                }
            };
            let is_weaker = needs_tls && !tls || needs_sasl && !sasl;
            if is_weaker && (configured.is_some() || needs_tls && self.implied_tls == Some(false)) {
                let name = protocol_name(tls, sasl);
                return Err(format!(
                    "a bootstrap address starts with {scheme}://, but `{PROTOCOL}` is {name}"
                ));
            }
            (tls, sasl) = (tls || needs_tls, sasl || needs_sasl);
        }
        Ok(protocol_name(tls, sasl))
    }

    /// Whether `security.protocol` uses TLS, and whether it uses SASL.
    pub fn security(&self) -> (bool, bool) {
        self.get(PROTOCOL).and_then(security_of).unwrap_or_default()
    }

    pub(super) fn verifies_certificates(&self) -> Result<bool, String> {
        self.get(VERIFICATION).map_or(Ok(true), |value| boolean(VERIFICATION, value))
    }

    /// Returns a value unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// All values, including secrets.
    pub fn values(&self) -> &BTreeMap<String, String> {
        &self.values
    }

    /// The values that may be printed. Secrets are `None`.
    pub fn redacted(&self) -> BTreeMap<String, Option<String>> {
        let shown = |name: &str, value: &str| match names::value_of(name) {
            Some(Value::Text | Value::Path) => Some(value.to_owned()),
            Some(Value::Url) => Some(web::without_secrets(value)),
            Some(Value::Secret) | None => None,
        };
        self.values.iter().map(|(name, value)| (name.clone(), shown(name, value))).collect()
    }

    /// Resolves relative paths against `directory`, so that the settings work from any other.
    pub fn make_paths_absolute(&mut self, directory: &Path) {
        for (name, value) in &mut self.values {
            if names::value_of(name) == Some(Value::Path) && !["", names::PROBE].contains(&value.as_str()) {
                *value = directory.join(&*value).display().to_string();
            }
        }
    }
}

/// Parses `name=value` lines as kcat does: no continuation, and only `\:` and `\=` are escapes. `None` if it
/// is a Java file.
fn librdkafka_entries(text: &str) -> Option<Vec<Entry>> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let entry = |(number, line): (usize, &str)| {
        let line = line.replace("\\:", ":").replace("\\=", "=");
        let (name, value) = line.split_once('=')?;
        Some((number, name.trim_end().to_owned(), value.trim_start().to_owned()))
    };
    let entries: Vec<Entry> = lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(entry)
        .collect::<Option<_>>()?;
    let has = |dialect| entries.iter().any(|(_, name, _)| names::dialect_of(name) == dialect);
    (has(Dialect::Librdkafka) && !has(Dialect::Java)).then_some(entries)
}

fn java_entries(text: &str) -> Result<Vec<Entry>, String> {
    let entries = properties::read(text).map_err(|positions| {
        positions.iter().map(|at| format!("line {at}: {BAD_ESCAPE}")).collect::<Vec<_>>().join("; ")
    })?;
    // Kafka: a client trims every value, even a password.
    Ok(entries.into_iter().map(|it| (it.name_at.line, it.name, it.text.trim_ascii().to_owned())).collect())
}

/// Java would replace such a reference, so using it literally would send a wrong password.
fn check_no_provider_references(entries: &[Entry]) -> Result<(), String> {
    let providers = entries.iter().find(|(_, name, _)| name == "config.providers");
    for provider in providers.into_iter().flat_map(|(.., value)| value.split(',')) {
        let reference = format!("${{{}:", provider.trim());
        let mut used = entries.iter().filter(|(_, name, _)| names::value_of(name).is_some());
        if let Some((_, name, _)) = used.find(|(.., value)| value.contains(&reference)) {
            return Err(format!(
                "`{name}` refers to `config.providers`, which commands do not support; write the value itself"
            ));
        }
    }
    Ok(())
}

/// Splits a list into the scheme, in upper case, and the rest of each address.
fn split_addresses(list: &str) -> Result<Vec<(Option<String>, String)>, String> {
    if list.contains('@') {
        return Err(
            "a bootstrap address cannot hold credentials; set `sasl.username` and `sasl.password`".into()
        );
    }
    let split = |text: &str| {
        let (scheme, address) = text.split_once("://").map_or((None, text), |(it, rest)| (Some(it), rest));
        // As in a listener, the host may be omitted.
        let host = if address.starts_with(':') && !address.starts_with("::") { "localhost" } else { "" };
        (scheme.map(str::to_uppercase), format!("{host}{}", address.trim_end_matches('/')))
    };
    let addresses: Vec<_> = list.split(',').flat_map(str::split_whitespace).map(split).collect();
    if addresses.is_empty() {
        return Err("there is no bootstrap address; specify one with --bootstrap HOST:PORT".to_owned());
    }
    Ok(addresses)
}

fn security_of(protocol: &str) -> Option<(bool, bool)> {
    SecurityProtocol::from_name(&protocol.to_uppercase()).map(|it| (it.is_encrypted(), it.uses_sasl()))
}

fn protocol_name(is_encrypted: bool, uses_sasl: bool) -> &'static str {
    match (is_encrypted, uses_sasl) {
        (false, false) => "PLAINTEXT",
        (true, false) => "SSL",
        (false, true) => "SASL_PLAINTEXT",
        (true, true) => "SASL_SSL",
    }
}

fn boolean(name: &str, value: &str) -> Result<bool, String> {
    match value.trim().to_lowercase().as_str() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err(format!("`{name}` must be true or false")),
    }
}

#[cfg(test)]
mod tests;
