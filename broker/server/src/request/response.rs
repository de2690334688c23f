//! A framed response, and the memory that a core reuses for small ones.

use std::cell::RefCell;

use bytes::Bytes;
use protocol::frame::{begin_frame, end_frame};
use protocol::primitives::{EncodeError, Writer};
use reactor::BytesPool;
use storage::buffer::Piece;

use crate::spares::{Reusable, Spares};

/// A larger encoding changes hands instead of being copied.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// Any response may get a spare's memory, and is charged only for what it uses.
const SPARE_BYTES_MAX: usize = 4 << 10;
/// A response with at most this many inserts is sent without coalescing.
pub(crate) const INSERTS_MAX: usize = 15;
/// Copying an insert smaller than this is cheaper than its share of a system call.
const INSERT_BYTES_MIN: usize = 2 << 10;

thread_local! {
    static BUFFERS: Buffers = Buffers::default();
}

#[derive(Default)]
struct Buffers {
    responses: Spares<Response>,
    framings: RefCell<BytesPool>,
}

/// A response for a vectored write: its own *framing*, and *inserts* that it shares, such as records.
#[derive(Default)]
pub(crate) struct Response(Box<Content>);

#[derive(Default)]
struct Content {
    framing: Vec<u8>,
    /// In order, each with its position in `framing`.
    inserts: Vec<(usize, Piece)>,
    inserted_bytes: usize,
}

impl Response {
    #[inline]
    pub(crate) fn empty() -> Self {
        BUFFERS.with(|it| it.responses.take())
    }

    /// Builds a length-prefixed frame from what `write` encodes.
    #[inline]
    pub(crate) fn encode(
        write: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
    ) -> Result<Self, EncodeError> {
        let mut response = Self::empty();
        let mut writer = Writer::append_to(std::mem::take(&mut response.0.framing));
        let start = begin_frame(&mut writer);
        write(&mut writer)?;
        end_frame(&mut writer, start, 0)?;
        if writer.len() > COPIED_BYTES_MAX {
            response.insert(0, Piece::Whole(writer.into_bytes()));
        } else {
            response.0.framing = writer.into_vec();
        }
        Ok(response)
    }

    pub(crate) fn from_parts(parts: impl IntoIterator<Item = Bytes>) -> Self {
        let mut response = Self::empty();
        parts.into_iter().for_each(|part| response.insert(0, Piece::Whole(part)));
        response.coalesce();
        response
    }

    /// Positions must not decrease.
    pub(crate) fn insert(&mut self, position: usize, piece: Piece) {
        self.0.inserted_bytes += piece.len();
        self.0.inserts.push((position, piece));
    }

    /// Call once, on a response that has only inserts.
    pub(crate) fn set_framing(&mut self, writer: &mut Writer) {
        if writer.len() > COPIED_BYTES_MAX {
            self.0.framing = std::mem::take(writer).into_vec();
        } else {
            self.0.framing.extend_from_slice(writer.written());
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.framing.len() + self.0.inserted_bytes
    }

    pub(crate) fn insert_count(&self) -> usize {
        self.0.inserts.len()
    }

    pub(crate) fn append(&mut self, mut next: Self) {
        let start = self.0.framing.len();
        self.0.framing.extend_from_slice(&next.0.framing);
        next.0.inserts.drain(..).for_each(|(position, piece)| self.insert(start + position, piece));
        next.recycle();
    }

    /// If there are many inserts, moves the small ones into the framing.
    pub(crate) fn coalesce(&mut self) {
        if self.insert_count() > INSERTS_MAX {
            self.0.copy_small_inserts();
        }
    }

    #[inline]
    pub(crate) fn for_each_slice<'a>(&'a self, mut visit: impl FnMut(&'a [u8])) {
        let mut start = 0;
        for (position, piece) in &self.0.inserts {
            if *position > start {
                visit(&self.0.framing[start..*position]);
            }
            visit(piece);
            start = *position;
        }
        visit(&self.0.framing[start..]);
    }

    /// The same slices, for a write that cannot borrow them.
    pub(crate) fn into_parts(mut self) -> Vec<Bytes> {
        let mut parts = Vec::with_capacity(2 * self.insert_count() + 1);
        let mut framing = match self.0.framing.len() {
            ..=SPARE_BYTES_MAX => BUFFERS.with(|it| it.framings.borrow_mut().copy(&self.0.framing)).freeze(),
            _ => std::mem::take(&mut self.0.framing).into(),
        };
        let mut start = 0;
        for (position, piece) in self.0.inserts.drain(..) {
            parts.extend((position > start).then(|| framing.split_to(position - start)));
            parts.push(piece.into_bytes());
            start = position;
        }
        parts.extend((!framing.is_empty()).then_some(framing));
        self.recycle();
        parts
    }

    /// Keeps its memory for another response.
    #[inline]
    pub(crate) fn recycle(self) {
        if self.memory_bytes() <= SPARE_BYTES_MAX {
            BUFFERS.with(|it| it.responses.put(self));
        }
    }
}

impl Reusable for Response {
    fn clear(&mut self) {
        self.0.framing.clear();
        self.0.inserts.clear();
        self.0.inserted_bytes = 0;
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Content>() + self.0.framing.memory_bytes() + self.0.inserts.memory_bytes()
    }
}

impl Content {
    fn copy_small_inserts(&mut self) {
        let sizes = self.inserts.iter().map(|(_, piece)| piece.len());
        let copied_bytes: usize = sizes.filter(|it| *it < INSERT_BYTES_MIN).sum();
        let mut framing = Vec::with_capacity(self.framing.len() + copied_bytes);
        let mut start = 0;
        self.inserts.retain_mut(|(position, piece)| {
            framing.extend_from_slice(&self.framing[start..*position]);
            start = std::mem::replace(position, framing.len());
            let is_small = piece.len() < INSERT_BYTES_MIN;
            if is_small {
                framing.extend_from_slice(piece);
            }
            !is_small
        });
        framing.extend_from_slice(&self.framing[start..]);
        self.framing = framing;
        self.inserted_bytes -= copied_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(framing: &str, inserts: &[(usize, &'static str)]) -> Response {
        let mut response = Response::empty();
        inserts.iter().for_each(|(at, text)| response.insert(*at, Piece::Whole(Bytes::from(*text))));
        response.set_framing(&mut Writer::append_to(framing.into()));
        response
    }

    #[test]
    fn inserts_keep_their_places_when_responses_are_joined() {
        for (copies, inserts) in [(1, 4), (10, 0)] {
            let mut joined = Response::empty();
            for _ in 0..copies {
                joined.append(response("abc", &[(0, "1"), (2, "22"), (2, "3")]));
                joined.append(response("de", &[(2, "4")]));
            }
            joined.coalesce();
            let expected = b"1ab223cde4".repeat(copies);
            let mut borrowed = Vec::new();
            joined.for_each_slice(|slice| borrowed.extend_from_slice(slice));
            assert_eq!(
                (joined.bytes(), joined.insert_count(), &borrowed),
                (expected.len(), inserts, &expected)
            );
            assert_eq!(joined.into_parts().concat(), expected);
        }
    }

    #[test]
    fn small_inserts_are_joined_and_large_ones_are_not_copied() {
        let large = Bytes::from(vec![255; INSERT_BYTES_MIN]);
        let mut parts: Vec<_> = (0..200).map(|byte| Bytes::from(vec![byte; 100])).collect();
        parts.insert(150, large.clone());
        let joined = Response::from_parts(parts.clone()).into_parts();
        assert_eq!((joined.len(), joined[1].as_ptr()), (3, large.as_ptr()));
        assert_eq!(joined.concat(), parts.concat());
    }
}
