//! Keeps text from becoming markup in any Markdown that the harness writes.

/// Escapes text for one line or one cell of GitHub's Markdown. The result is also printed to terminals, so
/// characters stay as they are where they have no meaning, as in `round_robin` or `2 [1 … 3]`.
pub(crate) fn escaped(text: &str) -> String {
    let text = text.trim();
    let has_only_ranges = text.contains(" … ") && !["](", "][", "]:"].iter().any(|link| text.contains(link));
    let mut out = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        let (before, after) = (&text[..at], &text[at + character.len_utf8()..]);
        let is_markup = match character {
            '\\' | '`' | '*' | '~' | '|' | '$' => true,
            '[' | ']' => !has_only_ranges,
            '_' => !before.ends_with(char::is_alphanumeric) || !after.starts_with(char::is_alphanumeric),
            // Headings, quotations, lists and rules.
            '#' => before.is_empty() || after.is_empty(),
            '>' => before.is_empty(),
            '-' | '+' => before.is_empty() && after.starts_with(|it: char| !it.is_alphanumeric()),
            '.' | ')' if before.bytes().all(|it| it.is_ascii_digit()) => {
                after.starts_with(char::is_whitespace)
            }
            // Bare addresses become links.
            '.' => before.ends_with("www"),
            ':' => after.starts_with("//"),
            _ => false,
        };
        out.extend(is_markup.then_some('\\'));
        match character {
            '<' => out.push_str("&lt;"),
            '&' => out.push_str("&amp;"),
            '\n' | '\r' | '\t' => out.push(' '),
            _ if character.is_control() => out.push('\u{fffd}'),
            _ => out.push(character),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped_and_figures_are_not() {
        for (text, expected) in [
            ("<b>&amp;", "&lt;b>&amp;amp;"),
            ("![new](build)", r"!\[new\](build)"),
            ("[1 … 2](build)", r"\[1 … 2\](build)"),
            (r"*a* _b_ `c` ~d~ $e$ \|", r"\*a\* \_b\_ \`c\` \~d\~ \$e\$ \\\|"),
            ("    # a #", r"\# a \#"),
            ("> a", r"\> a"),
            ("---", r"\---"),
            ("1. a", r"1\. a"),
            ("http://a www.b.example", r"http\://a www\.b.example"),
            ("a\r\n# b\u{1b}[2J", "a  # b\u{fffd}\\[2J"),
        ] {
            assert_eq!(escaped(text), expected);
        }
        for text in ["2.5 [1,000 … 3,000]", "-", "-5", "round_robin, kafka #2 (a: b)"] {
            assert_eq!(escaped(text), text);
        }
    }
}
