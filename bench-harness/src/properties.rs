//! Java properties, the format of a Kafka client's settings.

use security::properties::encoding::{self, Decoded};

/// Has no `Debug`, because the value may be a secret.
pub(crate) struct Property {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) line: usize,
}

impl Property {
    /// The key for messages. A line that has no setting's form may be the wrapped end of a secret.
    pub(crate) fn printable_key(&self) -> Option<&str> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c == '.';
        (self.key.chars().all(is_plain) && !self.value.is_empty()).then_some(&self.key)
    }
}

pub(crate) fn decode(bytes: &[u8]) -> String {
    let (Decoded::Unicode(text) | Decoded::Latin1(text)) = encoding::decode(bytes);
    text
}

/// More lenient than Java, because librdkafka's files are read too: spaces at the end of a line are dropped,
/// and a `\u` without digits is text.
pub(crate) fn parse(text: &str) -> Vec<Property> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let mut lines: Vec<Vec<char>> = lines.map(|line| line.trim().chars().collect()).collect();
    let entries = loop {
        match security::properties::read(&String::from_iter(lines.join(&'\n'))) {
            Ok(entries) => break entries,
            Err(escapes) => escapes.iter().for_each(|at| lines[at.line - 1].insert(at.column - 1, '\\')),
        }
    };
    entries.into_iter().map(|it| Property { key: it.name, value: it.text, line: it.name_at.line }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_in_every_common_encoding() {
        for bytes in ["\u{feff}a=ö".as_bytes(), b"a=\xf6", b"\xff\xfea\0=\0\xf6\0", b"\xfe\xff\0a\0=\0\xf6"]
        {
            let found = parse(&decode(bytes)).remove(0);
            assert_eq!([found.key, found.value], ["a", "ö"], "{bytes:?}");
        }
    }

    #[test]
    fn trailing_spaces_and_stray_backslashes_are_accepted() {
        let found = parse("a=1 \t\r b=x \\ \r\n ö:\\users\\u\n");
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.value.as_str())), ["1", "x ö:\\users\\u"]);
    }

    #[test]
    fn separators_escapes_and_continued_lines_are_read_as_by_java() {
        let found = parse("# x \\\na=1=2\r\n b : x \\\n  #y\n! z\nc \\u00e9\\:\\\\\nd\ne=\\");
        let found: Vec<_> = found.iter().map(|it| (it.line, it.key.as_str(), it.value.as_str())).collect();
        assert_eq!(found, [(2, "a", "1=2"), (3, "b", "x #y"), (6, "c", "é:\\"), (7, "d", ""), (8, "e", "")]);
    }
}
