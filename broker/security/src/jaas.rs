//! Parses JAAS configuration entries: `MODULE FLAG option="value" ...;`.

mod file;
mod tokenizer;

use std::collections::BTreeMap;

use crate::java_options::JavaOptions;
use crate::secret::Secret;
use crate::tls::settings::SslSettings;
pub use file::JaasFile;
use tokenizer::{Token, Tokenizer};

/// One JAAS entry. Any of its options may be a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JaasEntry {
    /// The module's class, without its package.
    pub module: String,
    /// Where the entry came from, for error messages.
    pub source: String,
    options: BTreeMap<String, Secret>,
}

/// The values of Java's `LoginModuleControlFlag`.
const FLAGS: &[&str] = &["required", "requisite", "sufficient", "optional"];
const SETTING: &str = "`sasl.jaas.config`";

impl JaasEntry {
    /// Parses the value of `sasl.jaas.config`. Error messages never quote the text, because it contains
    /// passwords.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = Tokenizer::new(text, "=;");
        let mut only_entry = || {
            let class = tokens.next()?.text().ok_or("the entry does not start with a `LoginModule` class")?;
            let entry = Self::read(&class, &mut tokens)?;
            if tokens.next()? == Token::End { Ok(entry) } else { Err("there is more than one `LoginModule`") }
        };
        only_entry().map_err(|cause| format!("{SETTING}: {cause}"))
    }

    /// Parses what follows the module's class, up to and including the `;`.
    fn read(class: &str, tokens: &mut Tokenizer<'_>) -> Result<Self, &'static str> {
        let flag = tokens.next()?.text().unwrap_or_default().to_lowercase();
        if !FLAGS.contains(&&*flag) {
            return Err("the `LoginModule` class is not followed by a flag such as `required`");
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match tokens.next()? {
                Token::Text(name) => name,
                Token::Punct(';') => break,
                _ => {
                    return Err(
                        "the entry does not end with `;` (a `//` comment runs to the end of the line)",
                    );
                }
            };
            let (Token::Punct('='), Token::Text(value)) = (tokens.next()?, tokens.next()?) else {
                return Err("an option is not NAME=\"VALUE\"");
            };
            options.insert(name, Secret(Some(value)));
        }
        let module = class.rsplit('.').next().unwrap_or_default().to_owned();
        Ok(Self { module, source: SETTING.to_owned(), options })
    }

    /// Returns the TLS settings for HTTPS to an identity provider: the `ssl.` options, and the JVM's trust
    /// store if they specify none.
    pub fn https_settings(&self, java: &JavaOptions) -> Result<SslSettings, String> {
        let has_trust_store = self.options_with_prefix("ssl.truststore.").any(|(name, _)| name != "type");
        let settings = SslSettings::from_settings(|name| match name {
            // Kafka: Java's HTTPS client verifies the host name regardless of this option.
            "ssl.endpoint.identification.algorithm" => Some("https".to_owned()),
            _ => self
                .option(name)
                .or_else(|| java.ssl_default(name).filter(|_| !has_trust_store))
                .map(str::to_owned),
        });
        settings.map_err(|(option, cause)| format!("option `{option}` in {}: {cause}", self.source))
    }

    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name)?.0.as_deref()
    }

    /// Returns the options whose names start with `prefix`, with the prefix removed.
    pub fn options_with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Secret)> {
        self.options.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_parsed_as_in_java() {
        let text = r#"
            org.apache.kafka.common.security.plain.PlainLoginModule  required
              username="admin" password="a\"b;c=\\" user_admin='x y' user_bob=plain-word ;
        "#;
        let entry = JaasEntry::parse(text).unwrap();
        assert_eq!(entry.module, "PlainLoginModule");
        assert_eq!((entry.option("username"), entry.option("password")), (Some("admin"), Some("a\"b;c=\\")));
        let users: Vec<_> =
            entry.options_with_prefix("user_").map(|(name, it)| (name, it.0.as_deref().unwrap())).collect();
        assert_eq!(users, [("admin", "x y"), ("bob", "plain-word")]);
        assert!(!format!("{entry:?}").contains("plain-word"));
        for text in ["ScramLoginModule required;", "/* a */ScramLoginModule/**/required/* b */;"] {
            assert_eq!(JaasEntry::parse(text).unwrap().module, "ScramLoginModule");
        }
    }

    #[test]
    fn comments_quotes_and_escapes_are_those_of_java() {
        for (options, expected) in [
            ("a=\"1\"\n//b=\"2\" c=\"3\"\nd=\"4\"", "a:1 d:4"),
            ("// it's Alice's; not Bob's\ra=x", "a:x"),
            ("a=\"1\" / b=\"2\" c=\"3\"\n", "a:1"),
            ("a=x// b=y c=z\n", "a:x"),
            ("a=x/* b=y\n c=z */d=w", "a:x d:w"),
            ("a=\"//x/*y*/\" b='\"'", "a://x/*y*/ b:\""),
            ("a=\"open\nb=\"2\"", "a:open b:2"),
            (r#"a="\101\60\477\8\a\b\f\v\q""#, "a:A0'78\x07\x08\x0c\x0bq"),
            // Java rejects these unquoted values.
            ("a=/etc/key b=kafka/host@REALM c=1 d=#x", "a:/etc/key b:kafka/host@REALM c:1 d:#x"),
        ] {
            let entry = JaasEntry::parse(&format!("Module required {options}; // the end")).unwrap();
            let found = entry
                .options_with_prefix("")
                .map(|(name, it)| format!("{name}:{}", it.0.as_deref().unwrap()));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{options}");
        }
    }

    #[test]
    fn errors_contain_no_secrets() {
        for bad in [
            "",
            "Module",
            "Module maybe;",
            "Module required",
            "Module required secret",
            "Module required secret=",
            "Module required a=\"secret",
            "Module required a=\"x\" //b=\"y\" c=\"secret\";",
            "Module required\n#a=\"x\" b=\"secret\"\n;",
            "Module required a=x/secret b=y\n;",
            "Module required; Other required;",
        ] {
            let message = JaasEntry::parse(bad).unwrap_err();
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
