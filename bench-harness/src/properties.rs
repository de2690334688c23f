//! Java properties, the format of a Kafka client's settings.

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

/// Decodes UTF-8, the UTF-16 that PowerShell writes, or else Latin-1, which is Java's own encoding.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let utf16 = |read: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(read)))
    };
    match (bytes, str::from_utf8(bytes)) {
        (_, Ok(text)) => text.to_owned(),
        ([0xff, 0xfe, ..], _) => utf16(u16::from_le_bytes),
        ([0xfe, 0xff, ..], _) => utf16(u16::from_be_bytes),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

pub(crate) fn parse(text: &str) -> Vec<Property> {
    let mut properties = Vec::new();
    let mut lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut joined = first.to_owned();
        while (joined.len() - joined.trim_end_matches('\\').len()) % 2 == 1 {
            joined.pop();
            joined.extend(lines.next().map(|(_, next)| next));
        }
        let (key, rest) = joined.split_at(joined.find(['=', ':', ' ', '\t']).unwrap_or(joined.len()));
        let rest = rest.trim_start();
        let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start();
        properties.push(Property { key: key.to_owned(), value: unescape(value), line });
    }
    properties
}

fn unescape(text: &str) -> String {
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(c) = chars.next() {
        let escaped = if c == '\\' { chars.next() } else { None };
        let c = match escaped {
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('f') => '\u{c}',
            Some('u') => {
                let digits: String = chars.by_ref().take(4).collect();
                units.push(u16::from_str_radix(&digits, 16).unwrap_or(0xfffd));
                continue;
            }
            other => other.unwrap_or(c),
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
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
    fn separators_escapes_and_continued_lines_are_read_as_by_java() {
        let found = parse("# x \\\na=1=2\r\n b : x \\\n  #y\n! z\nc \\u00e9\\:\\\\\nd\ne=\\");
        let found: Vec<_> = found.iter().map(|it| (it.line, it.key.as_str(), it.value.as_str())).collect();
        assert_eq!(found, [(2, "a", "1=2"), (3, "b", "x #y"), (6, "c", "é:\\"), (7, "d", ""), (8, "e", "")]);
    }
}
