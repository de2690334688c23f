//! Escapes control characters. Any client can choose a group name or a client ID, and such text must not add
//! rows or columns to a table, or send commands to the operator's terminal.

use std::borrow::Cow;

/// Escapes all control characters, for a table cell or a one-line message.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Escapes control characters other than line feeds and tabs.
pub(crate) fn printable_lines(text: &str) -> Cow<'_, str> {
    escape(text, |character| is_control(character) && !matches!(character, '\n' | '\t'))
}

/// Like [`printable_lines`], for a record or a JSON document, and also escapes bytes that are not UTF-8. JSON
/// keeps its value, because the control characters that its strings may hold get JSON's escapes.
pub(crate) fn printable_bytes(bytes: &[u8]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                ..' ' if !matches!(character, '\n' | '\t') => escaped.extend(character.escape_default()),
                ' '.. if is_control(character) => escaped += &format!("\\u{:04x}", u32::from(character)),
                _ => escaped.push(character),
            }
        }
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    escaped
}

fn escape(text: &str, is_escaped: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::new();
    for character in text.chars() {
        if is_escaped(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Includes Unicode's line separators and the characters that change the direction of text.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        assert_eq!(printable("a\tb\nc\r\u{1b}[2J\u{9b}\u{202e}"), r"a\tb\nc\r\u{1b}[2J\u{9b}\u{202e}");
        assert_eq!(printable_lines("a\tb\nc\r\u{7}"), "a\tb\nc\\r\\u{7}");
        assert_eq!(printable(r#"Müller's "注文" \d+"#), r#"Müller's "注文" \d+"#);
    }

    #[test]
    fn bytes_become_text_and_json_keeps_its_value() {
        assert_eq!(printable_bytes(b"a\t\x1b[2J\r\x9b\xc3\xa9\n"), "a\t\\u{1b}[2J\\r\\x9bé\n");
        let json = serde_json::to_vec("\u{1b}\u{7f}\u{9b}\u{202e}é").unwrap();
        assert_eq!(printable_bytes(&json), r#""\u001b\u007f\u009b\u202eé""#);
    }
}
