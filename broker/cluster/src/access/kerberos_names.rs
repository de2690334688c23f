//! `sasl.kerberos.principal.to.local.rules`: how `alice/host@REALM` becomes a user's name.

use regex::Regex;

use super::java_regex::{BacktrackLimitExceeded, JavaRegex, MissingGroup, Replacement};

/// Kafka: the first matching rule applies, and a principal that matches none is rejected.
#[derive(Clone, Debug, Default)]
pub struct KerberosNames {
    rules: Vec<Rule>,
    /// The default realm, used by the rule `DEFAULT`.
    realm: String,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Maps a principal of the default realm to the first component of its name.
    Default,
    Custom(Box<Custom>),
}

/// `RULE:[parts:format](condition)s/pattern/replacement/g` with an optional `/L` or `/U` suffix. Everything
/// after the format is optional.
#[derive(Clone, Debug)]
struct Custom {
    parts: usize,
    /// Literal texts, each followed by the part with that index, if any.
    format: Vec<(String, Option<usize>)>,
    condition: Option<JavaRegex>,
    /// The pattern, its replacement, and whether all matches are replaced.
    replace: Option<(JavaRegex, Replacement, bool)>,
    case: Option<char>,
}

impl KerberosNames {
    pub fn parse(rules: &[String], realm: &str) -> Result<Self, String> {
        let syntax =
            Regex::new(r"^RULE:\[([0-9]+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$");
        let syntax = syntax.expect("the rule syntax is a valid regular expression");
        let rule = |text: &String| {
            if text == "DEFAULT" {
                return Ok(Rule::Default);
            }
            let found = syntax
                .captures(text)
                .ok_or_else(|| format!("`{text}` is neither DEFAULT nor RULE:[N:FORMAT]"))?;
            let custom = Custom::of(&found).map_err(|cause| format!("`{text}`: {cause}"))?;
            Ok(Rule::Custom(Box::new(custom)))
        };
        Ok(Self { rules: rules.iter().map(rule).collect::<Result<_, String>>()?, realm: realm.to_owned() })
    }

    /// Maps a Kerberos principal to a user name.
    pub fn user(&self, principal: &str) -> Result<String, String> {
        self.user_with_default_realm(principal, &self.realm)
    }

    /// As [`Self::user`], with another realm for the rule `DEFAULT`.
    pub fn user_with_default_realm(&self, principal: &str, default_realm: &str) -> Result<String, String> {
        let Some((name, realm)) = principal.split_once('@') else { return Ok(principal.to_owned()) };
        // `$0` is the realm.
        let parts: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
        // Kafka: `admin/a/b@REALM` is malformed, and not a name of `admin`.
        if parts.len() > 3 || realm.contains(['/', '@']) {
            return Err(format!("{principal} is neither NAME@REALM nor NAME/HOST@REALM"));
        }
        let user = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| Ok(parts[1].to_owned())),
            Rule::Custom(rule) => rule.apply(&parts).transpose(),
        });
        match user {
            Some(Ok(user)) if user.contains(['/', '@']) => {
                Err(format!("the rules map {principal} to `{user}`, which is not a simple name"))
            }
            Some(Ok(user)) => Ok(user),
            Some(Err(limit)) => Err(format!("a rule failed on {principal}: {limit}")),
            None => Err(format!("no rule matches {principal} (the default realm is {default_realm})")),
        }
    }
}

impl Custom {
    fn of(found: &regex::Captures<'_>) -> Result<Self, String> {
        let group = |at: usize| found.get(at).map(|it| it.as_str());
        let parts = found[1].parse().map_err(|_| "too many parts")?;
        let replace = group(4).map(|from| {
            let pattern = JavaRegex::parse(from)?;
            let with = Replacement::parse(&found[5], &pattern, MissingGroup::Invalid)?;
            Ok::<_, String>((pattern, with, group(6).is_some()))
        });
        Ok(Self {
            parts,
            format: parse_format(&found[2], parts)?,
            condition: group(3).map(JavaRegex::parse).transpose()?,
            replace: replace.transpose()?,
            case: group(7).and_then(|it| it.chars().next()),
        })
    }

    fn apply(&self, parts: &[&str]) -> Result<Option<String>, BacktrackLimitExceeded> {
        if parts.len() - 1 != self.parts {
            return Ok(None);
        }
        let pieces =
            self.format.iter().flat_map(|(text, index)| [text.as_str(), index.map_or("", |at| parts[at])]);
        let base: String = pieces.collect();
        if let Some(condition) = &self.condition
            && !condition.matches(&base)?
        {
            return Ok(None);
        }
        let user = match &self.replace {
            None => base,
            Some((pattern, with, true)) => pattern.replace_all(&base, with)?,
            Some((pattern, with, false)) => pattern.replace_first(&base, with)?,
        };
        Ok(Some(match self.case {
            Some('L') => user.to_lowercase(),
            Some(_) => user.to_uppercase(),
            None => user,
        }))
    }
}

fn parse_format(format: &str, parts: usize) -> Result<Vec<(String, Option<usize>)>, String> {
    let mut pieces = Vec::new();
    let mut rest = format;
    while let Some((text, after)) = rest.split_once('$') {
        rest = after.trim_start_matches(|char: char| char.is_ascii_digit());
        let index = after[..after.len() - rest.len()].parse().ok().filter(|index| *index <= parts);
        let index =
            index.ok_or_else(|| format!("each `$` of the format needs a number from 0 to {parts}"))?;
        pieces.push((text.to_owned(), Some(index)));
    }
    pieces.push((rest.to_owned(), None));
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_become_users() {
        let names = |rules: &[&str]| {
            let rules: Vec<_> = rules.iter().map(|rule| (*rule).to_owned()).collect();
            KerberosNames::parse(&rules, "HERE").unwrap()
        };
        let default = names(&["DEFAULT"]);
        assert_eq!(default.user("alice@HERE").as_deref(), Ok("alice"));
        assert_eq!(default.user("kafka/broker@HERE").as_deref(), Ok("kafka"));
        assert!(default.user("alice@THERE").is_err());
        assert_eq!(default.user_with_default_realm("alice@THERE", "THERE").as_deref(), Ok("alice"));
        assert!(default.user_with_default_realm("alice@HERE", "THERE").is_err());
        let mapped = names(&["RULE:[1:$1@$0](.*@THERE)s/@.*//", "RULE:[2:$1.$2]s/o/0/g/U", "DEFAULT"]);
        assert_eq!(mapped.user("Bob@THERE").as_deref(), Ok("Bob"));
        assert_eq!(mapped.user("foo/too@HERE").as_deref(), Ok("F00.T00"));
        assert_eq!(mapped.user("carol@HERE").as_deref(), Ok("carol"));
        assert!(names(&["RULE:[1:$1@$0]"]).user("bob@THERE").is_err(), "not a simple name");
        assert_eq!(names(&["RULE:[1:$1]s/(.+)/$1_ext/"]).user("bob@THERE").as_deref(), Ok("bob_ext"));
        for bad in ["", "RULE:", "RULE:[1]", "RULE:[x:$1]", "RULE:[1:$1](*)"] {
            assert!(KerberosNames::parse(&[bad.to_owned()], "HERE").is_err(), "{bad}");
        }
    }
}
