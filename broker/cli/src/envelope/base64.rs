//! Base64, standard alphabet with padding.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, PAD};
use base64::{Engine, alphabet};

const PADDED: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
const UNPADDED: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

pub(super) fn encode(bytes: &[u8]) -> String {
    PADDED.encode(bytes)
}

/// Returns `None` if `text` is not valid Base64. Padding is optional, but must be complete.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    let engine = if text.ends_with('=') { &PADDED } else { &UNPADDED };
    engine.decode(text).ok()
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
    fn unused_bits_are_ignored() {
        for text in ["Zh", "Zh=="] {
            assert_eq!(decode(text).unwrap(), b"f");
        }
    }

    #[test]
    fn invalid_text_is_rejected() {
        for text in ["Z", "Zg=", "Zg===", "Z*==", "Zm9v=", "====", "Zm 9v"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
