//! Regex subscriptions, which the broker matches against topic names.

mod re2;

use crate::metadata::Topics;

/// A regex in RE2 syntax, as Apache Kafka's broker accepts it. It must match the entire name.
#[derive(Clone, Debug)]
pub struct TopicPattern(regex::Regex);

/// Why a regex is invalid, in the wording of Kafka's RE2/J where it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidPattern(pub &'static str);

impl TopicPattern {
    pub fn parse(text: &str) -> Result<Self, InvalidPattern> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(InvalidPattern("expression is too long"));
        }
        let pattern = re2::translate(text).map_err(InvalidPattern)?;
        let compiled = regex::RegexBuilder::new(&format!(r"\A(?:{pattern})\z"))
            .size_limit(PROGRAM_BYTES_MAX)
            .dfa_size_limit(PROGRAM_BYTES_MAX)
            .build();
        match compiled {
            Ok(regex) => Ok(Self(regex)),
            Err(regex::Error::CompiledTooBig(_)) => Err(InvalidPattern("expression is too large")),
            Err(_) => Err(InvalidPattern("invalid or unsupported syntax")),
        }
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic)
    }

    /// The names of the topics that match, ascending.
    pub fn topics<'a>(&self, topics: &'a Topics) -> impl Iterator<Item = &'a str> {
        topics.iter().map(|topic| &*topic.name).filter(|name| self.matches(name))
    }
}

/// The longest string that a record key can hold.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
/// A short pattern can compile to a huge program: `(((x{1000}){1000}){1000})`.
const PROGRAM_BYTES_MAX: usize = 1 << 20;

impl std::fmt::Display for InvalidPattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for InvalidPattern {}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names tested in the table, which was generated with RE2/J. Each line has a pattern and either the
    /// matching names or the error.
    const NAMES: [&str; 7] = ["a", "b", "ab", "A", "&", "-", "]"];
    const TABLE: &str = include_str!("subscription/re2j.txt");

    #[test]
    fn patterns_match_what_they_match_in_kafka() {
        let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
        let mut count = 0;
        for line in lines {
            count += 1;
            let (pattern, expected) = line.split_once('\t').unwrap();
            let happened = match TopicPattern::parse(pattern) {
                Ok(parsed) => {
                    let names: Vec<&str> = NAMES.into_iter().filter(|name| parsed.matches(name)).collect();
                    format!("matches {}", names.join(" "))
                }
                Err(InvalidPattern(reason)) => reason.to_owned(),
            };
            assert_eq!(happened.trim_end(), expected.trim_end(), "{pattern}");
        }
        assert!(count > 90, "the table is incomplete");
    }

    #[test]
    fn oversized_patterns_are_rejected() {
        let error = |text: &str| TopicPattern::parse(text).unwrap_err().0;
        assert_eq!(error("(((a{1000}){1000}){1000})"), "expression is too large");
        assert_eq!(error(&"a".repeat(40_000)), "expression is too long");
        // Kafka accepts these two, but they are too large here.
        assert_eq!(error(r"(a{1000}){1000}"), "expression is too large");
        let deep = format!("{}a{}", "(".repeat(5_000), ")".repeat(5_000));
        assert_eq!(error(&deep), "invalid or unsupported syntax");
    }

    #[test]
    fn pattern_must_match_the_entire_name() {
        let pattern = TopicPattern::parse("orders|order").unwrap();
        assert!(pattern.matches("orders") && pattern.matches("order"));
        assert!(!pattern.matches("orders2") && !pattern.matches("my-orders"));
    }
}
