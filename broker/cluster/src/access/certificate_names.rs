//! `ssl.principal.mapping.rules`: how the subject of a certificate becomes a user's name.

use super::java_regex::{BacktrackLimitExceeded, JavaRegex, MissingGroup, Replacement};

/// Kafka: the first matching rule applies, and a client that matches none is rejected. An empty list means
/// `DEFAULT`.
#[derive(Clone, Debug, Default)]
pub struct CertificateNames(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { pattern: Box<JavaRegex>, replacement: Replacement, case: Case },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    AsIs,
    Lower,
    Upper,
}

const RULE: &str = "RULE:";
/// Kafka: the rule that leaves the subject unchanged.
const DEFAULT: &str = "DEFAULT";

impl CertificateNames {
    /// Parses a comma-separated list of `DEFAULT` and `RULE:pattern/replacement/`, the latter with an
    /// optional `L` or `U` suffix.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        // Kafka: empty rules are ignored.
        let is_separator = |char: char| char == ',' || char.is_whitespace();
        let mut rest = text.trim_start_matches(is_separator);
        while !rest.is_empty() {
            let (rule, remainder) = Rule::read(rest)?;
            rules.push(rule);
            let remainder = remainder.trim_start();
            if !remainder.is_empty() && !remainder.starts_with(',') {
                return Err(format!("`{remainder}` follows a rule without a comma"));
            }
            rest = remainder.trim_start_matches(is_separator);
        }
        if rules.is_empty() && text.contains(',') {
            return Err("there are only commas, so every client would be refused; add a rule".to_owned());
        }
        Ok(Self(rules))
    }

    /// Maps a subject such as `CN=eve,O=Mill` to a user name.
    pub fn user(&self, subject: &str) -> Option<String> {
        self.map(subject).ok()
    }

    /// As [`Self::user`], with the reason if there is no user.
    pub fn map(&self, subject: &str) -> Result<String, String> {
        if self.0.is_empty() {
            return Ok(subject.to_owned());
        }
        // A rule that cannot be evaluated ends the search: a later rule might yield a different user.
        match self.0.iter().find_map(|rule| rule.apply(subject).transpose()) {
            Some(Ok(user)) => Ok(user),
            Some(Err(limit)) => Err(format!("`ssl.principal.mapping.rules` failed on {subject:?}: {limit}")),
            None => Err(format!("none of `ssl.principal.mapping.rules` fits {subject:?}")),
        }
    }
}

impl Rule {
    /// Parses the first rule and returns it with the remaining text.
    fn read(text: &str) -> Result<(Self, &str), String> {
        if let Some(remainder) = text.strip_prefix(DEFAULT) {
            return Ok((Self::Default, remainder));
        }
        let invalid = || format!("`{text}` is neither DEFAULT nor RULE:pattern/replacement/[LU]");
        let rule = text.strip_prefix(RULE).ok_or_else(invalid)?;
        let (pattern, rest) = until_slash(rule).ok_or_else(invalid)?;
        let (replacement, rest) = until_slash(rest).ok_or_else(invalid)?;
        let (case, rest) = match rest.as_bytes().first() {
            Some(b'L') => (Case::Lower, &rest[1..]),
            Some(b'U') => (Case::Upper, &rest[1..]),
            _ => (Case::AsIs, rest),
        };
        let pattern = Box::new(JavaRegex::parse(pattern)?);
        let replacement = Replacement::parse(replacement, &pattern, MissingGroup::Literal)?;
        Ok((Self::Replace { pattern, replacement, case }, rest))
    }

    fn apply(&self, subject: &str) -> Result<Option<String>, BacktrackLimitExceeded> {
        let Self::Replace { pattern, replacement, case } = self else { return Ok(Some(subject.to_owned())) };
        // Kafka: the whole subject must match, and then every match that a search finds is replaced.
        if !pattern.matches(subject)? {
            return Ok(None);
        }
        let name = pattern.replace_all(subject, replacement)?;
        Ok(Some(match case {
            Case::AsIs => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        }))
    }
}

/// Splits at the next unescaped slash.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (at, char) in text.char_indices() {
        match char {
            '/' if !is_escaped => return Some((&text[..at], &text[at + 1..])),
            _ => is_escaped = char == '\\' && !is_escaped,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples are from Apache Kafka's documentation and tests.
    #[test]
    fn subjects_become_users_as_in_kafka() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,\
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L, DEFAULT";
        let names = CertificateNames::parse(rules).unwrap();
        for (subject, user) in [
            ("CN=duke,OU=ServiceUsers,O=Org,C=US", "duke"),
            ("CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US", "duke@sme"),
            ("cn=Eve,O=x", "eve"),
            ("OU=JavaSoft", "OU=JavaSoft"),
        ] {
            assert_eq!(names.user(subject).unwrap(), user);
        }
        assert_eq!(
            CertificateNames::parse("RULE:^CN=(.*)$/u\\/$1_\\$/U").unwrap().user("CN=a").unwrap(),
            "U/A_$"
        );
        assert_eq!(CertificateNames::default().user("CN=a").unwrap(), "CN=a");
        for bad in ["default", "RULE:a", "RULE:(/x/", "DEFAULT x", "RULE:^a$/b", ",", "RULE:(a)/${user}/"] {
            assert!(CertificateNames::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn rule_that_exceeds_the_backtrack_limit_rejects_the_client() {
        let names = CertificateNames::parse(r"RULE:(a+)+\1[^a]/x/, DEFAULT").unwrap();
        assert!(names.map(&"a".repeat(64)).unwrap_err().contains("backtracking"));
        assert_eq!(names.user("b").as_deref(), Some("b"));
    }
}
