//! `sasl.kerberos.principal.to.local.rules`: how `alice/host@REALM` becomes a user's name.

use regex::Regex;

use super::certificate_names::braced;

/// Kafka: the first rule that fits counts; without one, nobody comes in.
#[derive(Clone, Debug, Default)]
pub struct KerberosNames {
    rules: Vec<Rule>,
    /// Whose names need no realm.
    realm: String,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Whoever is of our realm, by the first part of the name.
    Default,
    Shaped(Shaped),
}

/// `RULE:[parts:format](fits)s/pattern/replacement/g` with `/L` or `/U` behind it; what follows the format may be missing.
#[derive(Clone, Debug)]
struct Shaped {
    parts: usize,
    format: String,
    fits: Option<Regex>,
    /// The pattern, what takes its place, and whether that happens more than once.
    replace: Option<(Regex, String, bool)>,
    case: Option<char>,
}

impl KerberosNames {
    pub fn parse(rules: &[String], realm: &str) -> Result<Self, String> {
        let shape =
            Regex::new(r"^RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?$");
        let shape = shape.expect("a pattern of ours");
        let rule = |text: &String| {
            if text == "DEFAULT" {
                return Ok(Rule::Default);
            }
            let found = shape
                .captures(text)
                .ok_or_else(|| format!("`{text}` is neither DEFAULT nor RULE:[N:FORMAT]"))?;
            let part = |at: usize| found.get(at).map(|it| it.as_str());
            let pattern = |text: &str| Regex::new(text).map_err(|error| error.to_string());
            let replace = part(4).map(|from| {
                Ok::<_, String>((pattern(from)?, braced(part(5).unwrap_or_default()), part(6).is_some()))
            });
            Ok(Rule::Shaped(Shaped {
                parts: part(1)
                    .unwrap_or_default()
                    .parse()
                    .map_err(|_| format!("`{text}`: too many parts"))?,
                format: part(2).unwrap_or_default().to_owned(),
                fits: part(3).map(|fits| pattern(&format!("^(?:{fits})$"))).transpose()?,
                replace: replace.transpose()?,
                case: part(7).and_then(|it| it.chars().next()),
            }))
        };
        Ok(Self { rules: rules.iter().map(rule).collect::<Result<_, String>>()?, realm: realm.to_owned() })
    }

    /// The user whom a principal stands for.
    pub fn user(&self, principal: &str) -> Result<String, String> {
        let Some((name, realm)) = principal.rsplit_once('@') else { return Ok(principal.to_owned()) };
        // `$0` is the realm.
        let parts: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
        let user = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (realm == self.realm).then(|| parts[1].to_owned()),
            Rule::Shaped(rule) => rule.apply(&parts),
        });
        match user {
            Some(user) if user.contains(['/', '@']) => {
                Err(format!("the rules make `{user}` of {principal}: no simple name"))
            }
            Some(user) => Ok(user),
            None => Err(format!("no rule fits {principal}")),
        }
    }
}

impl Shaped {
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.parts {
            return None;
        }
        // Order: what a part holds is not looked through for others.
        let mut base = String::new();
        let mut rest = self.format.as_str();
        while let Some((before, after)) = rest.split_once('$') {
            base.push_str(before);
            let digits = after.len() - after.trim_start_matches(|it: char| it.is_ascii_digit()).len();
            base.push_str(parts.get(after[..digits].parse::<usize>().ok()?)?);
            rest = &after[digits..];
        }
        base.push_str(rest);
        if self.fits.as_ref().is_some_and(|fits| !fits.is_match(&base)) {
            return None;
        }
        let user = match &self.replace {
            None => base,
            Some((pattern, with, true)) => pattern.replace_all(&base, with.as_str()).into_owned(),
            Some((pattern, with, false)) => pattern.replace(&base, with.as_str()).into_owned(),
        };
        Some(match self.case {
            Some('L') => user.to_lowercase(),
            Some(_) => user.to_uppercase(),
            None => user,
        })
    }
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
        let mapped = names(&["RULE:[1:$1@$0](.*@THERE)s/@.*//", "RULE:[2:$1.$2]s/o/0/g/U", "DEFAULT"]);
        assert_eq!(mapped.user("Bob@THERE").as_deref(), Ok("Bob"));
        assert_eq!(mapped.user("foo/too@HERE").as_deref(), Ok("F00.T00"));
        assert_eq!(mapped.user("carol@HERE").as_deref(), Ok("carol"));
        assert!(names(&["RULE:[1:$1@$0]"]).user("bob@THERE").is_err(), "no simple name");
        assert_eq!(names(&["RULE:[1:$1]s/(.+)/$1_ext/"]).user("bob@THERE").as_deref(), Ok("bob_ext"));
        for bad in ["", "RULE:", "RULE:[1]", "RULE:[x:$1]", "RULE:[1:$1](*)"] {
            assert!(KerberosNames::parse(&[bad.to_owned()], "HERE").is_err(), "{bad}");
        }
    }
}
