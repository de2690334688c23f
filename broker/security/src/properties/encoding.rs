//! Decodes text files as editors save them: UTF-8 or UTF-16, with or without a byte-order mark, or a legacy
//! code page.

/// The decoded text of a file.
pub enum Decoded {
    Unicode(String),
    /// The file is not Unicode, so each byte was decoded as a Latin-1 character.
    Latin1(String),
}

pub fn decode(bytes: &[u8]) -> Decoded {
    let units = |bytes: &[u8], read: fn([u8; 2]) -> u16| -> Vec<u16> {
        bytes.chunks(2).map(|pair| read([pair[0], pair.get(1).copied().unwrap_or(0)])).collect()
    };
    let utf16 = match bytes {
        [0xff, 0xfe, rest @ ..] => Some(units(rest, u16::from_le_bytes)),
        [0xfe, 0xff, rest @ ..] => Some(units(rest, u16::from_be_bytes)),
        _ => None,
    };
    if let Some(units) = utf16 {
        return Decoded::Unicode(String::from_utf16_lossy(&units));
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => Decoded::Unicode(text.strip_prefix('\u{feff}').unwrap_or(text).to_owned()),
        Err(_) => Decoded::Latin1(latin_1(bytes)),
    }
}

pub fn latin_1(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| char::from(*byte)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_are_detected_and_stripped() {
        let text = "a=\u{f6}";
        let utf16: Vec<u16> = text.encode_utf16().collect();
        let little = utf16.iter().flat_map(|unit| unit.to_le_bytes());
        let big = utf16.iter().flat_map(|unit| unit.to_be_bytes());
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(little).collect(),
            [0xfe, 0xff].into_iter().chain(big).collect(),
        ] {
            assert!(matches!(decode(&bytes), Decoded::Unicode(read) if read == text), "{bytes:?}");
        }
        assert!(matches!(decode(b"a=\xf6"), Decoded::Latin1(read) if read == text));
    }
}
