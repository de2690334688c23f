//! Kafka's UUID type and its text form.

use std::fmt;
use std::str::FromStr;

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};

/// The 16-byte id of a topic, directory, cluster or member. Formatted as in Kafka: URL-safe base64 without
/// padding.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// Means "none" wherever a topic or directory may be unknown.
    pub const ZERO: Self = Self([0; 16]);
    /// The id of the metadata topic. As a directory id, it means a lost directory.
    pub const ONE: Self = Self::from_u64_pair(0, 1);

    pub const fn from_u64_pair(high: u64, low: u64) -> Self {
        Self((((high as u128) << 64) | low as u128).to_be_bytes())
    }

    /// Creates a version 4 UUID from 128 random bits. It is never a reserved id, and its text never starts
    /// with `-`, which tools would mistake for an option.
    pub const fn from_random(mut bytes: [u8; 16]) -> Self {
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        if bytes[0] >> 2 == 62 {
            bytes[0] &= 0x7f;
        }
        Self(bytes)
    }

    pub const fn is_zero(&self) -> bool {
        u128::from_be_bytes(self.0) == 0
    }
}

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));
const TEXT_CHARS: usize = 22;

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; TEXT_CHARS];
        BASE64.encode_slice(self.0, &mut text).expect("the text has room");
        f.pad(std::str::from_utf8(&text).expect("the alphabet is ASCII"))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAUuid;

impl fmt::Display for NotAUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a UUID of 22 base64url characters")
    }
}

impl std::error::Error for NotAUuid {}

impl FromStr for Uuid {
    type Err = NotAUuid;

    // Kafka: padding is accepted, and so are any bits in the unused end of the last character.
    fn from_str(text: &str) -> Result<Self, NotAUuid> {
        let mut bytes = [0; 16];
        let length = BASE64.decode_slice(text.strip_suffix("==").unwrap_or(text), &mut bytes);
        (length == Ok(bytes.len())).ok_or(NotAUuid).map(|()| Self(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_matches_kafka() {
        let check = |uuid: Uuid, text: &str| {
            assert_eq!(uuid.to_string(), text);
            assert_eq!(text.parse(), Ok(uuid));
        };
        check(Uuid::ZERO, "AAAAAAAAAAAAAAAAAAAAAA");
        check(Uuid::ONE, "AAAAAAAAAAAAAAAAAAAAAQ");
        check(Uuid([0xff; 16]), "_____________________w");
        check(Uuid(*b"0123456789abcdef"), "MDEyMzQ1Njc4OWFiY2RlZg");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ==".parse(), Ok(Uuid::ONE));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAf".parse(), Ok(Uuid::ONE));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ=".parse::<Uuid>(), Err(NotAUuid));
        for bad in ["", "AAAA", "AAAAAAAAAAAAAAAAAAAAA+", "AAAAAAAAAAAAAAAAAAAAAAA", "äAAAAAAAAAAAAAAAAAAAA"]
        {
            assert_eq!(bad.parse::<Uuid>(), Err(NotAUuid), "{bad}");
        }
    }

    #[test]
    fn random_uuid_is_version_4_and_never_looks_like_an_option() {
        for first in 0..=255 {
            let uuid = Uuid::from_random([first; 16]);
            assert!(!uuid.to_string().starts_with('-'));
            assert_eq!((uuid.0[6] >> 4, uuid.0[8] >> 6), (4, 2));
        }
    }
}
