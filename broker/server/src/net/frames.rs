//! A connection's read buffer, and splitting it into length-prefixed request frames.

use std::io;
use std::time::Duration;

use reactor::Conn;

use bytes::{Buf, Bytes, BytesMut};

use reactor::timeout::with_timeout;

use super::admission::FREE_BYTES;

/// Bounds on the buffer space for one read. The length that a frame announces never suffices to get more.
const READ_BYTES_MIN: usize = 1 << 10;
const READ_BYTES_MAX: usize = 256 << 10;
/// The buffer for a frame is at most this many times the bytes received of it, or of the previous frame.
const GROWTH_FACTOR: usize = 4;
/// Copying up to this many bytes is cheaper than an additional read.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// After a frame of this size, the next one is read into a buffer that is allocated once its length is known.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// The most that the previous frame justifies reserving: a little more than clients send by default.
const PRESIZED_BYTES_MAX: usize = 1280 << 10;

/// If at least this much of a frame is missing, the core is not woken for every packet.
const AWAITED_BYTES_MIN: usize = 32 << 10;
/// After this time whatever has arrived is read, so that a slow client counts as active and one that waits
/// for TCP acknowledgements continues.
const AWAIT_TIMEOUT: Duration = Duration::from_millis(5);

/// The first two bytes of a TLS handshake record, which appear where a frame has its length.
const TLS_HANDSHAKE: i32 = 0x1603;
/// The same for the first four bytes of HTTP requests.
const HTTP_METHODS: [&[u8; 4]; 8] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"CONN", b"PRI "];

pub(super) struct FrameReader {
    buffer: BytesMut,
    /// Buffer space for the next read, adapted to the size of recent reads.
    read_bytes: usize,
    previous_frame_bytes: usize,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error(
        "invalid request size: frame of {0} bytes, {1} at most (`socket.request.max.bytes`, or \
         `sasl.server.max.receive.size` before authentication)"
    )]
    Size(i32, usize),
    #[error("the client speaks TLS, but this listener is not encrypted")]
    Tls,
    #[error("the client speaks HTTP, but this is a Kafka listener; HTTP is served at `http_listen`")]
    Http,
}

impl Default for FrameReader {
    fn default() -> Self {
        Self { buffer: BytesMut::new(), read_bytes: READ_BYTES_MIN, previous_frame_bytes: 0 }
    }
}

impl FrameReader {
    pub(super) fn held_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Splits the next complete frame off the buffer, without its length prefix.
    pub(super) fn next(&mut self, bytes_max: usize) -> Result<Option<Bytes>, FrameError> {
        let Some(length) = self.length() else { return Ok(None) };
        match usize::try_from(length) {
            Ok(bytes) if bytes > 0 && bytes <= bytes_max => {
                if self.buffer.len() < 4 + bytes {
                    return Ok(None);
                }
                self.previous_frame_bytes = bytes;
                self.buffer.advance(4);
                Ok(Some(self.buffer.split_to(bytes).freeze()))
            }
            _ if length >> 16 == TLS_HANDSHAKE => Err(FrameError::Tls),
            _ if HTTP_METHODS.contains(&&length.to_be_bytes()) => Err(FrameError::Http),
            _ => Err(FrameError::Size(length, bytes_max)),
        }
    }

    /// Waits for more bytes and returns how many were read; 0 at end of stream.
    pub(super) async fn read(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        self.grow();
        let spare_capacity = self.spare_capacity();
        if self.missing().min(spare_capacity) >= AWAITED_BYTES_MIN {
            let awaited = self.missing().min(spare_capacity).min(READ_BYTES_MAX);
            Box::pin(with_timeout(AWAIT_TIMEOUT, conn.arrived(awaited))).await;
        }
        let read = conn.read(&mut self.buffer).await?;
        let read_bytes = if read == spare_capacity { self.read_bytes * 2 } else { self.read_bytes / 2 };
        self.read_bytes = read_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        Ok(read)
    }

    /// The API key and size of an incomplete frame that must be charged before more of it is read. Announcing
    /// a frame is not enough for that.
    pub(super) fn large_frame(&self) -> Option<(i16, usize)> {
        let api = i16::from_be_bytes(*self.buffer.get(4..)?.first_chunk()?);
        let bytes = self.buffer.len() + self.missing();
        let is_due = self.buffer.len() >= FREE_BYTES || self.presized_bytes().is_some();
        (is_due && bytes > FREE_BYTES).then_some((api, bytes))
    }

    /// Keeps the next read from taking in much that is not charged.
    pub(super) fn shorten_read(&mut self) {
        self.read_bytes = self.read_bytes.min(FREE_BYTES);
    }

    /// The known size of the current frame, if the previous one justifies allocating that at once.
    fn presized_bytes(&self) -> Option<usize> {
        let bytes_max = (GROWTH_FACTOR * self.previous_frame_bytes).min(PRESIZED_BYTES_MAX);
        let bytes = self.buffer.len() + self.missing();
        (self.previous_frame_bytes >= LARGE_BYTES_MIN && bytes <= bytes_max).then_some(bytes)
    }

    fn grow(&mut self) {
        if self.presized_bytes().is_some() {
            return self.presize();
        }
        let received = self.buffer.len();
        if received == 0 && self.read_bytes == READ_BYTES_MIN {
            // An idle connection holds no buffer; the reactor allocates one when data arrives.
            self.buffer = BytesMut::new();
            return;
        }
        // Compute the growth steps backwards from the frame's size, so that the last and largest copy is a
        // small part of the frame.
        let mut next = received + self.missing();
        while next > GROWTH_FACTOR * received {
            next = next.div_ceil(GROWTH_FACTOR);
        }
        let wanted = self.read_bytes.max(next - received);
        let needed = if received > COPIED_BYTES_MAX { (next - received).max(1) } else { wanted };
        if self.spare_capacity() < needed && !self.buffer.try_reclaim(wanted) {
            self.reallocate(wanted);
        }
    }

    /// Makes space for the rest of the frame and only the start of the next one, which will be copied.
    fn presize(&mut self) {
        // Between frames the buffer is always replaced, or an idle connection would keep a large one alive.
        if self.length().is_none() || self.spare_capacity() < self.missing() {
            self.reallocate(self.missing() + READ_BYTES_MIN);
        }
    }

    /// Unlike `reserve`, this never copies the frames that were already split off.
    fn reallocate(&mut self, spare_capacity: usize) {
        let mut buffer = BytesMut::with_capacity(self.buffer.len() + spare_capacity);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
    }

    fn spare_capacity(&self) -> usize {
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

    fn reader_with(bytes: &[u8]) -> FrameReader {
        FrameReader { buffer: bytes.into(), ..FrameReader::default() }
    }

    #[test]
    fn frames_are_split_and_invalid_lengths_rejected() {
        let mut frames = reader_with(&[0, 0, 0, 2, 7, 8, 0, 0, 0, 1]);
        assert_eq!(frames.next(100).unwrap().unwrap(), &[7u8, 8][..]);
        assert_eq!(frames.next(100), Ok(None));
        assert_eq!(reader_with(b"\x16\x03\x01\x02\x00").next(100), Err(FrameError::Tls));
        assert_eq!(reader_with(b"GET / HTTP/1.1").next(100), Err(FrameError::Http));
        for bad in [0i32, -1, i32::MIN, 101] {
            assert_eq!(reader_with(&bad.to_be_bytes()).next(100), Err(FrameError::Size(bad, 100)));
        }
    }

    fn frame(bytes: usize) -> Vec<u8> {
        [&i32::try_from(bytes).unwrap().to_be_bytes()[..], &vec![7; bytes]].concat()
    }

    #[test]
    fn only_the_start_of_consecutive_large_frames_is_copied() {
        let sizes = [100_000, 300_000, 1_050_000, 70_000];
        for piece in [1448, usize::MAX] {
            let (mut frames, mut socket) =
                (reader_with(&frame(70_000)), Bytes::from(sizes.map(frame).concat()));
            frames.next(usize::MAX).unwrap().unwrap();
            for bytes in sizes {
                let mut copied = 0;
                while frames.held_bytes() < 4 + bytes {
                    let before = frames.buffer.as_ptr();
                    frames.grow();
                    copied += if frames.buffer.as_ptr() == before { 0 } else { frames.held_bytes() };
                    let read = frames.spare_capacity().min(piece).min(socket.len());
                    frames.buffer.put(socket.split_to(read.max(1)));
                }
                assert!(copied <= READ_BYTES_MIN, "{copied} bytes were copied for {bytes}");
                assert!(frames.next(bytes).unwrap().unwrap() == frame(bytes)[4..]);
            }
        }
    }

    #[test]
    fn a_large_frame_is_not_kept_alive_and_justifies_a_limited_reservation() {
        for (previous, announced) in [(70_000, 280_001), (1 << 20, 2 << 20)] {
            let mut frames = reader_with(&frame(previous));
            frames.buffer.reserve(READ_BYTES_MIN);
            let previous = frames.next(previous).unwrap().unwrap();
            frames.grow();
            assert!(previous.is_unique());
            frames.buffer.put_i32(announced);
            frames.grow();
            assert_eq!(frames.spare_capacity(), READ_BYTES_MIN);
        }
    }

    #[test]
    fn a_frame_is_charged_before_it_is_presized_but_not_for_its_announcement() {
        for (previous, received, is_charged) in [(70_000, 6, true), (100, 6, false), (100, FREE_BYTES, true)]
        {
            let mut frames = reader_with(&frame(previous));
            frames.next(usize::MAX).unwrap().unwrap();
            frames.buffer.put(&frame(200_000)[..received]);
            assert_eq!(frames.large_frame(), is_charged.then_some((0x0707, 200_004)));
        }
    }

    #[test]
    fn buffer_grows_with_received_bytes_and_copies_little() {
        for (bytes, piece) in [(1_050_000, 16 << 10), (300_000, 1448), (100 << 20, usize::MAX)] {
            let mut frames = reader_with(&i32::try_from(bytes).unwrap().to_be_bytes());
            let mut copied = 0;
            while frames.missing() > 0 {
                let (received, spare_capacity) = (frames.held_bytes(), frames.spare_capacity());
                frames.grow();
                copied += if frames.spare_capacity() == spare_capacity { 0 } else { received };
                assert!(
                    frames.buffer.capacity() <= GROWTH_FACTOR * received + READ_BYTES_MIN,
                    "after {received} of {bytes} bytes"
                );
                frames.buffer.put_bytes(7, frames.spare_capacity().min(piece).min(frames.missing()));
            }
            assert!(copied < bytes / 2, "{copied} bytes were copied for {bytes}");
            assert_eq!(frames.next(bytes).unwrap().unwrap().len(), bytes);
        }
    }
}
