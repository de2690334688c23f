//! `ssl.principal.mapping.rules`: how the subject of a certificate becomes a user's name.

use regex::Regex;

/// Kafka: the first rule that fits counts; whom none fits stays out. No rules at all are `DEFAULT`.
#[derive(Clone, Debug, Default)]
pub struct CertificateNames(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { pattern: Regex, replacement: String, case: Case },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    AsIs,
    Lower,
    Upper,
}

const RULE: &str = "RULE:";
/// Kafka: what a rule says that is only to be taken as it is.
const DEFAULT: &str = "DEFAULT";

impl CertificateNames {
    /// `DEFAULT`, or `RULE:pattern/replacement/` with `L` or `U` behind it; several with commas between them.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, behind) = Rule::read(rest)?;
            rules.push(rule);
            rest = behind.trim_start();
            rest = match rest.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if rest.is_empty() => rest,
                None => return Err(format!("`{rest}` follows a rule without a comma")),
            };
        }
        Ok(Self(rules))
    }

    /// The user whom a subject such as `CN=eve,O=Mill` stands for.
    pub fn user(&self, subject: &str) -> Option<String> {
        if self.0.is_empty() {
            return Some(subject.to_owned());
        }
        self.0.iter().find_map(|rule| rule.apply(subject))
    }
}

impl Rule {
    /// The first rule, and what is behind it.
    fn read(text: &str) -> Result<(Self, &str), String> {
        if let Some(behind) = text.strip_prefix(DEFAULT) {
            return Ok((Self::Default, behind));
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
        // Kafka: the whole name has to fit.
        let pattern = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())?;
        Ok((Self::Replace { pattern, replacement: braced(replacement), case }, rest))
    }

    fn apply(&self, subject: &str) -> Option<String> {
        match self {
            Self::Default => Some(subject.to_owned()),
            Self::Replace { pattern, replacement, case } => {
                let mut name = String::new();
                pattern.captures(subject)?.expand(replacement, &mut name);
                Some(match case {
                    Case::AsIs => name,
                    Case::Lower => name.to_lowercase(),
                    Case::Upper => name.to_uppercase(),
                })
            }
        }
    }
}

/// What stands before the next slash that no backslash escapes, and what behind it.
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

/// Java's `$1x` is group 1 with an x behind it; here that would be a group called `1x`.
pub(super) fn braced(replacement: &str) -> String {
    let mut braced = String::new();
    let mut chars = replacement.chars().peekable();
    while let Some(char) = chars.next() {
        let digit = chars.next_if(|next| char == '$' && next.is_ascii_digit());
        match digit {
            Some(digit) => braced.extend(['$', '{', digit, '}']),
            None if char == '$' => braced.push_str("$$"),
            None if char == '\\' => braced.extend(chars.next()),
            None => braced.push(char),
        }
    }
    braced
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Those of Apache Kafka's documentation, and of its tests.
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
            CertificateNames::parse("RULE:^CN=(.*)$/u\\/$1_$/U").unwrap().user("CN=a").unwrap(),
            "U/A_$"
        );
        assert_eq!(CertificateNames::default().user("CN=a").unwrap(), "CN=a");
        for bad in ["default", "RULE:a", "RULE:(/x/", "DEFAULT x", "RULE:^a$/b"] {
            assert!(CertificateNames::parse(bad).is_err(), "{bad}");
        }
    }
}
