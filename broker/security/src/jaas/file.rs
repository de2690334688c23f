//! Parses the JAAS file specified in `KAFKA_OPTS`: any number of `SECTION { ENTRY ... };`.

use std::collections::BTreeMap;

use super::JaasEntry;
use super::tokenizer::{Token, Tokenizer};
use crate::java_options::{JAAS_FILE, JavaOptions};

pub struct JaasFile {
    path: String,
    sections: BTreeMap<String, Vec<JaasEntry>>,
}

impl JaasFile {
    /// Reads the file. Returns `None` if `KAFKA_OPTS` specifies none.
    pub fn read(java: &JavaOptions) -> Result<Option<Self>, String> {
        let Some(location) = java.property(JAAS_FILE) else { return Ok(None) };
        // A second `=` makes Java ignore all other JAAS files, and the location may be a URL.
        let location = java.expand(location.strip_prefix('=').unwrap_or(location));
        let location =
            location.ok_or_else(|| format!("`-D{JAAS_FILE}` in KAFKA_OPTS has an undefined `${{...}}`"))?;
        let path =
            location.strip_prefix("file://").or_else(|| location.strip_prefix("file:")).unwrap_or(&location);
        let bytes = java.read(JAAS_FILE, path)?;
        let text = json::text::decode(&bytes).map_err(|error| format!("JAAS file {path}: {error}"))?;
        let mut tokens = Tokenizer::new(&text, "=;{}");
        match sections(&mut tokens, java) {
            Ok(sections) => Ok(Some(Self { path: path.to_owned(), sections })),
            Err(cause) => Err(format!("JAAS file {path}, line {}: {cause}", tokens.line())),
        }
    }

    /// Returns the options for `module` in the first of `sections` that exists. Later sections are not
    /// searched.
    pub fn entry(&self, sections: &[&str], module: &str) -> Option<JaasEntry> {
        let (name, entries) = sections.iter().find_map(|name| self.sections.get_key_value(*name))?;
        let mut entries = entries.iter().filter(|entry| entry.module == module).cloned();
        let mut merged = entries.next()?;
        // Kafka: the first entry that sets an option wins.
        for (option, value) in entries.flat_map(|entry| entry.options) {
            merged.options.entry(option).or_insert(value);
        }
        Some(JaasEntry { source: format!("section `{name}` of JAAS file {}", self.path), ..merged })
    }
}

fn sections(
    tokens: &mut Tokenizer<'_>,
    java: &JavaOptions,
) -> Result<BTreeMap<String, Vec<JaasEntry>>, &'static str> {
    let mut sections = BTreeMap::new();
    loop {
        let name = match tokens.next()? {
            Token::End => break,
            token => token.text().ok_or("expected the name of a section")?,
        };
        if tokens.next()? != Token::Punct('{') {
            return Err("expected `{` after the name of a section");
        }
        let mut entries = Vec::new();
        loop {
            match tokens.next()? {
                Token::Punct('}') => break,
                Token::Text(class) => entries.push(expanded(JaasEntry::read(&class, tokens)?, java)?),
                _ => return Err("expected a `LoginModule` class or `}`"),
            }
        }
        if tokens.next()? != Token::Punct(';') {
            return Err("expected `;` after `}`");
        }
        if sections.insert(name, entries).is_some() {
            return Err("this section has the name of an earlier one");
        }
    }
    // Java treats an empty section as absent.
    sections.retain(|_, entries| !entries.is_empty());
    Ok(sections)
}

/// Expands `${property}` in the options. An error does not name the property, because `${` may be part of a
/// password.
fn expanded(mut entry: JaasEntry, java: &JavaOptions) -> Result<JaasEntry, &'static str> {
    const UNDEFINED: &str =
        "a `${...}` in this entry is empty or undefined; define it with `-D` in KAFKA_OPTS";
    for value in entry.options.values_mut().filter_map(|secret| secret.0.as_mut()).filter(|it| !it.is_empty())
    {
        *value = java.expand(value).filter(|it| !it.is_empty()).ok_or(UNDEFINED)?;
    }
    Ok(entry)
}
