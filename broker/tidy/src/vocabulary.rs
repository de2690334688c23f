//! The retired words: terms for which Kafka or Linux has a standard one. They are banned in identifiers, file
//! names, comments, strings and documents.

use std::sync::LazyLock;

use crate::GENERATED;
use crate::tree::Tree;

/// The forms of each retired word, and what to write instead.
const RETIRED: &[(&[&str], &str)] = &[
    (&["ask", "asks", "asked", "asking", "asker"], "request, send or query"),
    (&["answer", "answers", "answered", "answering", "unanswered"], "response or reply"),
    (&["say", "says", "said", "saying", "tell", "tells", "told", "telling"], "report, notify or state"),
    (&["hear", "hears", "heard", "hearing"], "receive"),
    (&["folder", "folders"], "directory"),
    (&["home", "homes"], "data directory"),
    (&["patience", "impatient"], "timeout, backoff or interval"),
    (&["damage", "damaged"], "corruption"),
    (&["mend", "mended"], "repair"),
    (&["rights"], "permissions or ACLs"),
    (&["login", "logins"], "authentication"),
    (&["cut", "cuts"], "truncate, power loss or network partition"),
    (&["seat", "seats"], "core context"),
    (&["bell", "bells", "stir", "stirred"], "wakeup"),
    (&["room"], "free space or capacity"),
    (&["judge", "judges", "judged", "judging", "judgement"], "validate"),
    (&["upkeep", "chore", "chores"], "maintenance"),
    (&["land", "lands", "landed"], "complete"),
    (&["deal", "deals", "dealt"], "assign"),
    (&["berth", "berths", "guest", "guests"], "registration or participant"),
    (&["doomed"], "pending deletion"),
    (&["setback", "setbacks"], "retriable error"),
    (&["lies"], "is stored"),
    (&["anew"], "again"),
    (&["under way"], "in flight"),
];

/// Names and phrases that others chose or that are released: the part of a path in which they may occur (""
/// for any), and their exact spellings.
const EXCEPTIONS: &[(&str, &[&str])] = &[
    // Kafka, Java and Linux.
    ("", &["sasl.login.", "LoginModule", "auth.login.config", "OAuthBearerLogin", "`Login`"]),
    ("", &["HOME", "/home/", "user.home", "ProtectHome", "cut -", "strings.Cut"]),
    ("container/context.sh", &["cp cut"]),
    // Settings, metrics and public items.
    ("", &["http_login", "HTTP_LOGIN", "logins_refused"]),
    (".rs", &[".folders", "folders:", "::Damage", "type Damage", "Damaged(String)"]),
    ("storage/src/catalogue", &[".damage", "damage:"]),
    // Log lines and output that operators match on.
    ("", &["folders that belong", "room on the data directory", "is missing or damaged", "login refused"]),
    ("", &["nothing is damaged", "LAST HEARD"]),
    ("/log/", &["\"Damaged ", "\"damaged", "} damaged"]),
    ("", &["login to HTTP refused"]),
    ("leftovers.rs", &["folder = "]),
    ("startup/placement.rs", &["folders = "]),
    ("maintenance/catalogues.rs", &["damage = "]),
    // A record in the fixtures that earlier versions wrote.
    ("stored_data/", &["b\"home\""]),
    // The harness's flags and keys.
    ("", &["--patience", "patience_s", "asked_per_s", "_answer_ms"]),
    ("bench-harness/", &["\"answers\"", "\"answer_bytes\"", "\"asked\"", "\"patience\""]),
];

/// Parts of the paths of files that are generated, recorded or written by others, or that list old names.
const EXEMPT: &[&str] = &[
    "broker/server/src/loggers/names.rs",
    GENERATED,
    "protocol/schemas/",
    "/results/",
    "/fixtures/",
    "/seeds/",
    "/vendor/",
    ".lock",
    "lock.json",
    "LICENSE",
    "/compat.rs",
    "broker/tidy/src/vocabulary.rs",
];

pub(crate) fn retired_words(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in tree.text.iter().filter(|(path, _)| !EXEMPT.iter().any(|part| path.contains(part))) {
        let of_path = EXCEPTIONS.iter().filter(|(part, _)| path.contains(part));
        let exceptions: Vec<&str> = of_path.flat_map(|(_, phrases)| phrases.iter().copied()).collect();
        found.extend(finding(path, &exceptions).map(|what| format!("{path}: {what}")));
        for (number, line) in (1..).zip(text.lines()) {
            found.extend(finding(line, &exceptions).map(|what| format!("{path}:{number}: {what}")));
        }
    }
    found
}

fn finding(line: &str, exceptions: &[&str]) -> Option<String> {
    // Most lines have no retired word, so look for one before paying for the exceptions.
    first_retired(line)?;
    let line = exceptions.iter().fold(line.to_owned(), |line, phrase| line.replace(phrase, " . "));
    first_retired(&line).map(|(word, instead)| format!("`{word}` is retired; write {instead}"))
}

fn first_retired(line: &str) -> Option<(&'static str, &'static str)> {
    // This loop sees every byte of the tree and is not optimized, so it avoids iterators and allocation.
    let (bytes, length, by_shape) = (line.as_bytes(), line.len(), &*FORMS_BY_SHAPE);
    let (mut start, mut at, mut is_after_lower) = (0, 0, false);
    while at <= length {
        let byte = if at < length { bytes[at] } else { b' ' };
        let (is_lower, is_upper) = (matches!(byte, b'a'..=b'z' | b'0'..=b'9'), byte.is_ascii_uppercase());
        // Identifiers are split at underscores and capitals.
        if !is_lower && (!is_upper || is_after_lower) {
            if at > start + 1 {
                for (form, instead) in &by_shape[shape(bytes[start], bytes[start + 1], at - start)] {
                    if starts_with_form(&bytes[start..], at - start, form) {
                        return Some((form, instead));
                    }
                }
            }
            start = if is_upper { at } else { at + 1 };
        }
        is_after_lower = is_lower;
        at += 1;
    }
    None
}

/// Each form and its replacement, indexed by the shape of the form's first word.
static FORMS_BY_SHAPE: LazyLock<Vec<Vec<(&str, &str)>>> = LazyLock::new(|| {
    let mut table = vec![Vec::new(); 1 << 14];
    for (forms, instead) in RETIRED {
        for form in *forms {
            let length = form.find(' ').unwrap_or(form.len());
            table[shape(form.as_bytes()[0], form.as_bytes()[1], length)].push((*form, *instead));
        }
    }
    table
});

/// A hash of a word's first two letters and its length, in either case.
fn shape(first: u8, second: u8, length: usize) -> usize {
    (first as usize % 32) << 9 | (second as usize % 32) << 4 | (length % 16)
}

/// Whether the text, whose first word has this length, starts with the words of the form.
fn starts_with_form(text: &[u8], length: usize, form: &str) -> bool {
    let Some((first, second)) = form.split_once(' ') else {
        return text[..length].eq_ignore_ascii_case(form.as_bytes());
    };
    let rest = &text[length..];
    let rest = if rest.first().is_some_and(u8::is_ascii_alphanumeric) {
        rest
    } else {
        rest.get(1..).unwrap_or(rest)
    };
    text[..length].eq_ignore_ascii_case(first.as_bytes())
        && rest.get(..second.len()).is_some_and(|word| word.eq_ignore_ascii_case(second.as_bytes()))
        && !rest.get(second.len()).is_some_and(u8::is_ascii_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_any_spelling_and_file() {
        for text in [
            "struct PartitionAsk;",
            "const BELL_MS: u8 = 1;",
            "// It is under way.",
            "IsUnderWay",
            "f(\"no room\")",
        ] {
            assert_eq!(retired_words(&Tree::of(&[("x/src/a.rs", text)])).len(), 1, "{text}");
        }
        assert_eq!(
            retired_words(&Tree::of(&[("docs/folders.md", "\nUpkeep")])),
            [
                "docs/folders.md: `folders` is retired; write directory",
                "docs/folders.md:2: `upkeep` is retired; write maintenance",
            ]
        );
    }

    #[test]
    fn an_exception_covers_only_its_phrase() {
        let found = |text| retired_words(&Tree::of(&[("a.md", text), ("x/src/compat.rs", "Asked")])).len();
        assert_eq!(found("A task sets `http_login` and executes."), 0);
        assert_eq!(found("`http_login` requires a login."), 1);
    }
}
