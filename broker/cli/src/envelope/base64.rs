//! Base64, standard alphabet with padding.

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const PAD: u8 = b'=';

pub(super) fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for group in bytes.chunks(3) {
        let bits =
            group.iter().enumerate().fold(0u32, |bits, (at, byte)| bits | u32::from(*byte) << (16 - 8 * at));
        for at in 0..4 {
            let char = if at <= group.len() { ALPHABET[(bits >> (18 - 6 * at) & 63) as usize] } else { PAD };
            text.push(char.into());
        }
    }
    text
}

/// Returns `None` if `text` is not valid Base64. Padding is optional.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    let chars = text.trim_end_matches(char::from(PAD)).as_bytes();
    let padding = text.len() - chars.len();
    if chars.len() % 4 == 1 || padding > 2 || (padding > 0 && !text.len().is_multiple_of(4)) {
        return None;
    }
    let mut bytes = Vec::with_capacity(chars.len() * 3 / 4);
    for group in chars.chunks(4) {
        let mut bits = 0u32;
        for (at, char) in group.iter().enumerate() {
            bits |= (ALPHABET.iter().position(|known| known == char)? as u32) << (18 - 6 * at);
        }
        bytes.extend_from_slice(&bits.to_be_bytes()[1..group.len()]);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_the_standard() {
        for (bytes, text) in [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("foobar", "Zm9vYmFy"),
        ] {
            assert_eq!(encode(bytes.as_bytes()), text);
            assert_eq!(decode(text).unwrap(), bytes.as_bytes());
            assert_eq!(decode(text.trim_end_matches('=')).unwrap(), bytes.as_bytes());
        }
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decode(&encode(&all)).unwrap(), all);
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in ["Z", "Zg=", "Zg===", "Z*==", "Zm9v=", "====", "Zm 9v"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
