//! Repairs the mistakes in a client's file that Java refuses, and that released versions of the harness accepted.

use security::client_settings::ClientProperties;

pub(super) fn properties(bytes: &[u8]) -> Result<ClientProperties, String> {
    let text = security::properties::decode(bytes).map_err(|error| error.to_string())?;
    let mut properties = ClientProperties::parse_file(repair_lines(&text).as_bytes())?;
    let mut changes = Vec::new();
    if let Some(jaas) = properties.get("sasl.jaas.config") {
        let quote = |jaas: String, key| with_quotes(&jaas, key).unwrap_or(jaas);
        let jaas = ["username", "password"].into_iter().fold(jaas.to_owned(), quote);
        changes.push(format!("sasl.jaas.config={jaas}"));
    }
    // Under librdkafka's name, the sections of a PEM file that are commented out are skipped.
    let pem = properties.get("ssl.truststore.location").filter(|path| security::text::read(path).is_ok());
    changes.extend(pem.map(|path| format!("ssl.ca.location={path}")));
    properties.overlay(ClientProperties::parse_flags(&changes)?);
    Ok(properties)
}

/// Drops the spaces around each line, and makes a `\u` without digits text.
fn repair_lines(text: &str) -> String {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let mut lines: Vec<Vec<char>> = lines.map(|line| line.trim().chars().collect()).collect();
    loop {
        let text = String::from_iter(lines.join(&'\n'));
        let Err(escapes) = security::properties::read(&text) else { return text };
        escapes.iter().for_each(|at| lines[at.line - 1].insert(at.column - 1, '\\'));
    }
}

/// Returns `None` unless the key has a value without quotes.
fn with_quotes(jaas: &str, key: &str) -> Option<String> {
    let (before, rest) = jaas.strip_suffix(';')?.split_once(key)?;
    let rest = rest.trim_start().strip_prefix('=')?.trim_start();
    let (value, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    (!value.starts_with(['"', '\''])).then(|| format!("{before}{key}={value:?} {after};"))
}
