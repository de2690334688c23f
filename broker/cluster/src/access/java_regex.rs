//! Regular expressions with the syntax and semantics of `java.util.regex`, as used in Kafka's settings. A
//! pattern is translated for `fancy-regex`; a construct without an exact translation is rejected with an
//! error that names it.
//!
//! `\b` is ASCII, as in Java 19 and later. Unlike in Java, a group inside a look-around that was backtracked
//! over does not keep its capture.

mod classes;
mod reader;
mod replacement;
mod translation;

use std::collections::BTreeMap;

use fancy_regex::{Regex, RegexBuilder};

pub(super) use replacement::{MissingGroup, Replacement};

/// A compiled `java.util.regex.Pattern`.
#[derive(Clone, Debug)]
pub struct JavaRegex {
    /// Matches only the whole input.
    whole: Regex,
    /// Matches anywhere in the input.
    anywhere: Regex,
    groups: Groups,
}

/// The capturing groups of a pattern.
#[derive(Clone, Debug, Default)]
struct Groups {
    count: usize,
    numbers_by_name: BTreeMap<String, usize>,
}

/// Matching was abandoned, so it is unknown whether the input matches. Callers must fail closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacktrackLimitExceeded;

impl JavaRegex {
    /// The error names the pattern and what is invalid or unsupported in it.
    pub fn parse(pattern: &str) -> Result<Self, String> {
        let compiled = translation::translate(pattern).and_then(|(translated, groups)| {
            // A final `$` adds nothing to a whole match, and without it most patterns need no backtracking.
            let unanchored = translated.strip_suffix(translation::END).unwrap_or(&translated);
            let whole = compile(&format!(r"\A(?:{unanchored})\z"))?;
            Ok(Self { whole, anywhere: compile(&translated)?, groups })
        });
        compiled.map_err(|cause| format!("regular expression `{pattern}`: {cause}"))
    }

    /// `Matcher.matches`: whether the whole input matches.
    pub fn matches(&self, input: &str) -> Result<bool, BacktrackLimitExceeded> {
        self.whole.is_match(input).map_err(|_| BacktrackLimitExceeded)
    }

    /// `Matcher.replaceAll`.
    pub(super) fn replace_all(
        &self,
        input: &str,
        with: &Replacement,
    ) -> Result<String, BacktrackLimitExceeded> {
        self.replace(input, with, usize::MAX)
    }

    /// `Matcher.replaceFirst`.
    pub(super) fn replace_first(
        &self,
        input: &str,
        with: &Replacement,
    ) -> Result<String, BacktrackLimitExceeded> {
        self.replace(input, with, 1)
    }

    /// Unlike the crate's iterators, Java also reports an empty match directly after another match.
    fn replace(
        &self,
        input: &str,
        with: &Replacement,
        limit: usize,
    ) -> Result<String, BacktrackLimitExceeded> {
        let mut output = String::new();
        let (mut copied, mut start) = (0, 0);
        for _ in 0..limit {
            let found = self.anywhere.captures_from_pos(input, start).map_err(|_| BacktrackLimitExceeded)?;
            let Some(captures) = found else { break };
            let matched = captures.get(0).expect("group 0 is the match").range();
            output.push_str(&input[copied..matched.start]);
            with.expand(|number| captures.get(number).map(|group| group.as_str()), &mut output);
            (copied, start) = (matched.end, matched.end);
            if matched.is_empty() {
                let Some(next) = input[start..].chars().next() else { break };
                start += next.len_utf8();
            }
        }
        output.push_str(&input[copied..]);
        Ok(output)
    }
}

fn compile(translated: &str) -> Result<Regex, String> {
    use fancy_regex::CompileError::{InnerError, LookBehindNotConst, VariableLookBehindRequiresFeature};
    let compiled = RegexBuilder::new(translated)
        .backtrack_limit(BACKTRACKS_MAX)
        .backref_fold(Some(|char| char.to_ascii_lowercase()))
        // The optimizer merges nested repetitions, which can change what a group captures.
        .optimize(false)
        .build();
    compiled.map_err(|error| match error {
        fancy_regex::Error::CompileError(error) => match *error {
            LookBehindNotConst | VariableLookBehindRequiresFeature => {
                unsupported("look-behind of variable length")
            }
            InnerError(_) => "it is too large; use smaller repetition counts".to_owned(),
            other => other.to_string(),
        },
        other => other.to_string(),
    })
}

fn unsupported(construct: &str) -> String {
    format!("{construct} is not supported; rewrite the pattern without it")
}

/// A few milliseconds of work.
const BACKTRACKS_MAX: usize = 1_000_000;

impl std::fmt::Display for BacktrackLimitExceeded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "a regular expression exceeded the limit of {BACKTRACKS_MAX} backtracking steps; simplify it"
        )
    }
}

impl std::error::Error for BacktrackLimitExceeded {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constructs_without_an_exact_translation_are_rejected_by_name() {
        for (pattern, name) in [
            (r"\Ga", r"`\G`"),
            (r"\X", r"`\X`"),
            (r"\N{DIGIT ONE}", r"`\N`"),
            (r"\b{g}", r"`\b{g}`"),
            (r"\p{InGreek}", "Unicode block"),
            ("(?c)a", "`(?c)`"),
            ("(?<=a{1,2})b", "look-behind of variable length"),
            ("(a*){2}", "counted repetition"),
            ("a{2}{3}", "repetition count"),
            ("[a&&]", "`&&`"),
            (r"(?iu)(a)\1", "back reference"),
            (r"\2(a)", "back reference"),
            (r"\uD800", "surrogate"),
        ] {
            let message = JavaRegex::parse(pattern).unwrap_err();
            assert!(message.contains(name) && message.contains("is not supported"), "{message}");
        }
        for (open, close) in [("(", ")"), ("[", "]")] {
            let deep = format!("{}a{}", open.repeat(50_000), close.repeat(50_000));
            assert!(JavaRegex::parse(&deep).unwrap_err().contains("nesting"));
        }
    }

    #[test]
    fn exceeding_the_backtrack_limit_is_an_error_and_not_a_mismatch() {
        let input = "a".repeat(64);
        assert_eq!(JavaRegex::parse(r"(a+)+\1[^a]").unwrap().matches(&input), Err(BacktrackLimitExceeded));
        assert_eq!(JavaRegex::parse("^(a+)+b$").unwrap().matches(&input), Ok(false));
    }
}
