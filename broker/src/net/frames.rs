//! A connection's read buffer, and splitting it into length-prefixed request frames.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use reactor::Conn;

use crate::patience::within;

/// Bounds on the buffer space for one read. Memory is reserved in proportion to the bytes received, never to
/// the length that a frame announces.
const READ_BYTES_MIN: usize = 1 << 10;
const READ_BYTES_MAX: usize = 256 << 10;
/// The buffer for a frame is at most this many times the bytes received of it.
const GROWTH: usize = 4;
/// Copying up to this many bytes is cheaper than an additional read.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// If at least this much of a frame is missing, the core is not woken for every packet.
const AWAITED_BYTES_MIN: usize = 32 << 10;
/// After this time whatever has arrived is read, so that a slow client counts as active and one that waits
/// for TCP acknowledgements continues.
const AWAITED_MAX: Duration = Duration::from_millis(5);

/// The first two bytes of a TLS handshake record, which appear where a frame has its length.
const TLS_HANDSHAKE: i32 = 0x1603;

pub(super) struct Frames {
    buffer: BytesMut,
    /// Buffer space for the next read, adapted to the size of recent reads.
    read_bytes: usize,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadFrame {
    #[error("invalid request size: frame of {0} bytes, {1} at most")]
    Size(i32, usize),
    #[error("the client speaks TLS, but this listener is not encrypted")]
    Tls,
}

impl Default for Frames {
    fn default() -> Self {
        Self { buffer: BytesMut::new(), read_bytes: READ_BYTES_MIN }
    }
}

impl Frames {
    pub(super) fn held_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Splits the next complete frame off the buffer, without its length prefix.
    pub(super) fn next(&mut self, bytes_max: usize) -> Result<Option<Bytes>, BadFrame> {
        let Some(length) = self.length() else { return Ok(None) };
        match usize::try_from(length) {
            Ok(bytes) if bytes > 0 && bytes <= bytes_max => {
                if self.buffer.len() < 4 + bytes {
                    return Ok(None);
                }
                self.buffer.advance(4);
                Ok(Some(self.buffer.split_to(bytes).freeze()))
            }
            _ if length >> 16 == TLS_HANDSHAKE => Err(BadFrame::Tls),
            _ => Err(BadFrame::Size(length, bytes_max)),
        }
    }

    /// Waits for more bytes and returns how many were read; 0 at end of stream.
    pub(super) async fn read(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        self.make_room();
        let room = self.room();
        if self.missing().min(room) >= AWAITED_BYTES_MIN {
            let awaited = self.missing().min(room).min(READ_BYTES_MAX);
            Box::pin(within(AWAITED_MAX, conn.arrived(awaited))).await;
        }
        let read = conn.read(&mut self.buffer).await?;
        let read_bytes = if read == room { self.read_bytes * 2 } else { self.read_bytes / 2 };
        self.read_bytes = read_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        Ok(read)
    }

    fn make_room(&mut self) {
        let came = self.buffer.len();
        if came == 0 && self.read_bytes == READ_BYTES_MIN {
            // An idle connection holds no buffer; the reactor allocates one when data arrives.
            self.buffer = BytesMut::new();
            return;
        }
        // Compute the growth steps backwards from the frame's size, so that the last and largest copy is a
        // small part of the frame.
        let mut next = came + self.missing();
        while next > GROWTH * came {
            next = next.div_ceil(GROWTH);
        }
        let wanted = self.read_bytes.max(next - came);
        let needed = if came > COPIED_BYTES_MAX { (next - came).max(1) } else { wanted };
        if self.room() < needed && !self.buffer.try_reclaim(wanted) {
            // Avoid `reserve`, which may also copy the frames that were already split off.
            let mut larger = BytesMut::with_capacity(came + wanted);
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
        }
    }

    fn room(&self) -> usize {
        self.buffer.capacity() - self.buffer.len()
    }

    fn length(&self) -> Option<i32> {
        self.buffer.first_chunk().copied().map(i32::from_be_bytes)
    }

    /// Bytes of the current frame that have not arrived yet.
    fn missing(&self) -> usize {
        self.length().map_or(0, |length| (length.max(0) as usize + 4).saturating_sub(self.buffer.len()))
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn holding(bytes: &[u8]) -> Frames {
        Frames { buffer: bytes.into(), ..Frames::default() }
    }

    #[test]
    fn frames_are_cut_one_by_one_and_bad_lengths_refused() {
        let mut frames = holding(&[0, 0, 0, 2, 7, 8, 0, 0, 0, 1]);
        assert_eq!(frames.next(100).unwrap().unwrap(), &[7u8, 8][..]);
        assert_eq!(frames.next(100), Ok(None));
        assert_eq!(holding(b"\x16\x03\x01\x02\x00").next(100), Err(BadFrame::Tls));
        for bad in [0i32, -1, i32::MIN, 101] {
            assert_eq!(holding(&bad.to_be_bytes()).next(100), Err(BadFrame::Size(bad, 100)));
        }
    }

    #[test]
    fn room_follows_what_came_and_a_large_frame_is_hardly_copied() {
        for (bytes, piece) in [(1_050_000, 16 << 10), (300_000, 1448), (100 << 20, usize::MAX)] {
            let mut frames = holding(&i32::try_from(bytes).unwrap().to_be_bytes());
            let mut copied = 0;
            while frames.missing() > 0 {
                let (came, room) = (frames.held_bytes(), frames.room());
                frames.make_room();
                copied += if frames.room() == room { 0 } else { came };
                assert!(frames.buffer.capacity() <= GROWTH * came + READ_BYTES_MIN, "after {came} of {bytes} bytes");
                frames.buffer.put_bytes(7, frames.room().min(piece).min(frames.missing()));
            }
            assert!(copied < bytes / 2, "{copied} bytes were copied for {bytes}");
            assert_eq!(frames.next(bytes).unwrap().unwrap().len(), bytes);
        }
    }
}
