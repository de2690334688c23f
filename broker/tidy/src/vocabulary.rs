//! The retired words: terms for which Kafka or Linux has a standard one. They are banned in identifiers, file
//! names, comments, strings and documents.

use crate::GENERATED;
use crate::tree::Tree;

/// The forms of each retired word, and what to write instead.
const RETIRED: &[(&[&str], &str)] = &[
    (&["ask", "asks", "asked", "asking", "asker"], "request, send or query"),
    (&["answer", "answers", "answered", "answering", "unanswered"], "response or reply"),
    (&["say", "says", "said", "saying", "tell", "tells", "told", "telling"], "report, notify or state"),
    (&["hear", "hears", "heard", "hearing"], "receive"),
    (&["folder", "folders"], "directory"),
    (&["home", "homes"], "log directory"),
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
    ("", &["http_login", "logins_refused"]),
    (".rs", &[".folders", "folders:", "::Damage", "type Damage", "Damaged(String)"]),
    ("storage/src/catalogue", &[".damage", "damage:"]),
    // Log lines and output that operators match on.
    ("", &["folders that belong", "room on the data directory", "is missing or damaged", "login refused"]),
    ("", &["nothing is damaged", "LAST HEARD"]),
    ("/log/", &["\"Damaged ", "\"damaged", "} damaged"]),
    ("", &["login to HTTP refused"]),
    ("leftovers.rs", &["folder = "]),
    ("server/placement.rs", &["folders = "]),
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
    let words = spaced_words(line);
    let mut forms =
        RETIRED.iter().flat_map(|(forms, instead)| forms.iter().map(move |form| (*form, *instead)));
    forms.find(|(form, _)| words.contains(form) && words.contains(&format!(" {form} ")))
}

/// The line's words in lower case, each between spaces. Identifiers are split at underscores and capitals.
fn spaced_words(line: &str) -> String {
    let (mut words, mut previous) = (String::from(" "), ' ');
    for character in line.chars() {
        if character.is_uppercase() && (previous.is_lowercase() || previous.is_ascii_digit()) {
            words.push(' ');
        }
        words.push(if character.is_alphanumeric() { character.to_ascii_lowercase() } else { ' ' });
        previous = character;
    }
    words + " "
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_any_spelling_and_file() {
        for text in
            ["struct PartitionAsk;", "const BELL_MS: u8 = 1;", "// It is under way.", "f(\"no room\")"]
        {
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
