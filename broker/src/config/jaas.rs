//! The form in which Java names a login: `MODULE FLAG option="value" ...;`.

use std::collections::BTreeMap;

use crate::transport::settings::Secret;

/// One login. Any of its options may be a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JaasEntry {
    /// The module's class, without its package.
    pub(crate) module: String,
    options: BTreeMap<String, Secret>,
}

/// Java knows them as `LoginModuleControlFlag`.
const FLAGS: &[&str] = &["required", "requisite", "sufficient", "optional"];

impl JaasEntry {
    /// No message holds anything of the text: it is full of passwords.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut words = Words { rest: text };
        let module = words.next()?.word().ok_or("it does not begin with the name of a login module")?;
        let flag = words.next()?.word().unwrap_or_default().to_lowercase();
        if !FLAGS.contains(&&*flag) {
            return Err("the login module is not followed by `required`".to_owned());
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match words.next()? {
                Word::Text(name) => name,
                Word::Sign(';') => break,
                _ => return Err("it does not end with `;`".to_owned()),
            };
            let equals = words.next()?;
            let value = words.next()?.word();
            let (Word::Sign('='), Some(value)) = (equals, value) else {
                return Err("an option is not NAME=\"VALUE\"".to_owned());
            };
            options.insert(name, Secret(Some(value)));
        }
        if words.next()? != Word::End {
            return Err("there is more than one login module".to_owned());
        }
        let module = module.rsplit('.').next().unwrap_or_default().to_owned();
        Ok(Self { module, options })
    }

    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name)?.0.as_deref()
    }

    /// All whose names begin so, by the rest of their names.
    pub(crate) fn options_of<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Secret)> {
        self.options.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }
}

#[derive(Debug, PartialEq)]
enum Word {
    Text(String),
    Sign(char),
    End,
}

impl Word {
    fn word(self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

struct Words<'a> {
    rest: &'a str,
}

impl Words<'_> {
    fn next(&mut self) -> Result<Word, String> {
        self.skip_comments();
        let mut chars = self.rest.chars();
        match chars.next() {
            None => Ok(Word::End),
            Some(quote @ ('"' | '\'')) => {
                self.rest = chars.as_str();
                self.quoted(quote).map(Word::Text)
            }
            Some(sign @ ('=' | ';')) => {
                self.rest = chars.as_str();
                Ok(Word::Sign(sign))
            }
            Some(_) => {
                let ends = |(at, it): (usize, char)| {
                    let is_end = it.is_whitespace() || matches!(it, '=' | ';' | '"');
                    (is_end || self.rest[at..].starts_with("/*")).then_some(at)
                };
                let (word, rest) =
                    self.rest.split_at(self.rest.char_indices().find_map(ends).unwrap_or(self.rest.len()));
                self.rest = rest;
                Ok(Word::Text(word.to_owned()))
            }
        }
    }

    /// One that does not end goes on to the end.
    fn skip_comments(&mut self) {
        self.rest = self.rest.trim_start();
        while let Some(comment) = self.rest.strip_prefix("/*") {
            self.rest = comment.split_once("*/").map_or("", |(_, behind)| behind.trim_start());
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut word = String::new();
        let mut chars = self.rest.chars();
        loop {
            match chars.next() {
                Some(end) if end == quote => break,
                Some('\\') => match chars.next() {
                    Some('n') => word.push('\n'),
                    Some('t') => word.push('\t'),
                    Some('r') => word.push('\r'),
                    Some(other) => word.push(other),
                    None => {}
                },
                Some(other) => word.push(other),
                None => return Err("a quotation mark is not closed".to_owned()),
            }
        }
        self.rest = chars.as_str();
        Ok(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_read_as_java_writes_them() {
        let text = r#"
            org.apache.kafka.common.security.plain.PlainLoginModule  required
              username="admin" password="a\"b;c=\\" user_admin='x y' user_bob=plain-word ;
        "#;
        let entry = JaasEntry::parse(text).unwrap();
        assert_eq!(entry.module, "PlainLoginModule");
        assert_eq!((entry.option("username"), entry.option("password")), (Some("admin"), Some("a\"b;c=\\")));
        let users: Vec<_> =
            entry.options_of("user_").map(|(name, it)| (name, it.0.as_deref().unwrap())).collect();
        assert_eq!(users, [("admin", "x y"), ("bob", "plain-word")]);
        assert!(!format!("{entry:?}").contains("plain-word"));
        for text in ["ScramLoginModule required;", "/* a */ScramLoginModule/**/required/* b */;"] {
            assert_eq!(JaasEntry::parse(text).unwrap().module, "ScramLoginModule");
        }
    }

    #[test]
    fn mistakes_are_told_without_what_is_secret() {
        for bad in [
            "",
            "Module",
            "Module maybe;",
            "Module required",
            "Module required secret",
            "Module required secret=",
            "Module required a=\"secret",
            "Module required; Other required;",
        ] {
            let message = JaasEntry::parse(bad).unwrap_err();
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
