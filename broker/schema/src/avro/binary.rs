//! The primitives of the binary encoding.

use std::fmt;

use crate::error::PayloadError;

/// The error is boxed so that results fit in registers.
pub(super) type ReadResult<T> = Result<T, Box<PayloadError>>;

/// The unread bytes.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

/// The start of a run of array items or map entries.
pub(super) struct Block {
    pub(super) count: usize,
    pub(super) bytes: Option<usize>,
}

impl<'a> Reader<'a> {
    #[inline(always)]
    pub(super) fn long(&mut self) -> ReadResult<i64> {
        self.varint(64)
    }

    #[inline(always)]
    pub(super) fn int(&mut self) -> ReadResult<i64> {
        self.varint(32)
    }

    #[inline(always)]
    pub(super) fn boolean(&mut self) -> ReadResult<bool> {
        match self.array()? {
            [byte @ 0..=1] => Ok(byte == 1),
            _ => Err(invalid("a boolean is neither 0 nor 1")),
        }
    }

    /// Reads the index of a union's branch or an enum's symbol.
    #[inline(always)]
    pub(super) fn one_of<'b, T>(&mut self, choices: &'b [T], what: &str) -> ReadResult<&'b T> {
        let index = self.int()?;
        choices.get(index as usize).ok_or_else(move || invalid(format_args!("there is no {what} {index}")))
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self) -> ReadResult<&'a [u8]> {
        let length = self.length()?;
        self.fixed(length)
    }

    #[inline(always)]
    pub(super) fn fixed(&mut self, length: usize) -> ReadResult<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length).ok_or_else(truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> ReadResult<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// Returns `None` at the end of the array or map.
    #[inline(always)]
    pub(super) fn block(&mut self) -> ReadResult<Option<Block>> {
        let count = self.long()?;
        let bytes = if count < 0 { Some(self.length()?) } else { None };
        Ok((count != 0).then_some(Block { count: count.unsigned_abs() as usize, bytes }))
    }

    #[inline(always)]
    pub(super) fn length(&mut self) -> ReadResult<usize> {
        // The second byte starts at a length of 64, which is too common a size for a predictable branch.
        if let [low, high, ..] = *self.0 {
            let is_continued = low >> 7;
            let high = high & is_continued.wrapping_neg();
            if low & 1 | high & 0x80 == 0 {
                self.0 = &self.0[1 + usize::from(is_continued)..];
                return Ok(usize::from(low & 0x7f) >> 1 | usize::from(high) << 6);
            }
        }
        usize::try_from(self.long()?).map_err(|_| invalid("a length is negative"))
    }

    #[inline(always)]
    fn varint(&mut self, bits: u32) -> ReadResult<i64> {
        let (mut zigzag, mut shift) = (0, 0);
        loop {
            let [byte] = self.array()?;
            if shift + 7 > bits && byte >> (bits - shift) != 0 {
                return Err(invalid(format_args!("an integer exceeds {bits} bits")));
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
            shift += 7;
        }
    }
}

pub(super) fn utf8(bytes: &[u8]) -> ReadResult<&str> {
    str::from_utf8(bytes).map_err(|_| invalid("a string is not valid UTF-8"))
}

pub(super) fn write_long(value: i64, out: &mut Vec<u8>) {
    let mut zigzag = (value << 1 ^ value >> 63) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

pub(super) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

#[cold]
pub(super) fn invalid(reason: impl fmt::Display) -> Box<PayloadError> {
    Box::new(PayloadError::new(reason.to_string()))
}

#[cold]
fn truncated() -> Box<PayloadError> {
    invalid("the payload ends before the value does")
}
