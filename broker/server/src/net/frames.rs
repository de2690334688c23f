//! A connection's read buffer, and splitting it into length-prefixed request frames. A large frame continues
//! in a buffer of the pool, as an *upload*.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use reactor::Conn;
use reactor::buffers::Buffer;

use bytes::{Buf, Bytes, BytesMut};

use reactor::timeout::with_timeout;

use super::admission::FREE_BYTES;
use crate::memory::Pace;

/// Bounds on the buffer space for one read. The length that a frame announces never suffices to get more.
const READ_BYTES_MIN: usize = 1 << 10;
const READ_BYTES_MAX: usize = 256 << 10;
/// The buffer for a frame is at most this many times the bytes received of it, or of the previous frame.
const GROWTH_FACTOR: usize = 4;
const SLOW_GROWTH_FACTOR: usize = 2;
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
    /// Empty during an upload.
    buffer: BytesMut,
    upload: Option<Buffer>,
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
        Self { buffer: BytesMut::new(), upload: None, read_bytes: READ_BYTES_MIN, previous_frame_bytes: 0 }
    }
}

impl FrameReader {
    pub(super) fn held_bytes(&self) -> usize {
        self.received().len()
    }

    /// Splits the next complete frame off the buffer, without its length prefix.
    #[inline]
    pub(super) fn next(&mut self, bytes_max: usize) -> Result<Option<Bytes>, FrameError> {
        let Some(length) = self.length() else { return Ok(None) };
        match usize::try_from(length) {
            Ok(bytes) if bytes > 0 && bytes <= bytes_max => {
                if self.held_bytes() < 4 + bytes {
                    return Ok(None);
                }
                self.previous_frame_bytes = bytes;
                if let Some(upload) = self.upload.take() {
                    self.buffer = upload.as_ref()[4 + bytes..].into();
                    return Ok(Some(upload.freeze().slice(4..4 + bytes)));
                }
                let is_all = self.buffer.capacity() == 4 + bytes;
                let mut frame =
                    if is_all { std::mem::take(&mut self.buffer) } else { self.buffer.split_to(4 + bytes) }
                        .freeze();
                frame.advance(4);
                Ok(Some(frame))
            }
            _ if length >> 16 == TLS_HANDSHAKE => Err(FrameError::Tls),
            _ if HTTP_METHODS.contains(&&length.to_be_bytes()) => Err(FrameError::Http),
            _ => Err(FrameError::Size(length, bytes_max)),
        }
    }

    /// Waits for more bytes and returns how many were read; 0 at end of stream.
    pub(super) async fn read(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        let missing = self.missing();
        if let Some(upload) = &mut self.upload {
            return Box::pin(read_upload(conn, upload, missing)).await;
        }
        self.grow();
        let spare_capacity = self.spare_capacity();
        let read = poll_fn(|context| conn.poll_read(context, &mut self.buffer)).await?;
        let read_bytes = if read == spare_capacity { self.read_bytes * 2 } else { self.read_bytes / 2 };
        self.read_bytes = read_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        Ok(read)
    }

    /// The API key and size of an incomplete frame that is read as an upload. Announcing it is not enough.
    #[inline]
    pub(super) fn large_frame(&self) -> Option<(i16, usize)> {
        let api = i16::from_be_bytes(*self.received().get(4..)?.first_chunk()?);
        let bytes = self.held_bytes() + self.missing();
        let is_due = self.held_bytes() >= FREE_BYTES || self.previous_frame_bytes >= LARGE_BYTES_MIN;
        (is_due && bytes > FREE_BYTES).then_some((api, bytes))
    }

    /// The size of the buffer that an upload needs before its next read, if any.
    pub(super) fn next_buffer_bytes(&self, pace: Pace, may_presize: bool) -> Option<usize> {
        if self.upload.as_ref().is_some_and(|it| it.spare_capacity() > 0) {
            return None;
        }
        let factor = if pace == Pace::Slow { SLOW_GROWTH_FACTOR } else { GROWTH_FACTOR };
        let presized =
            if may_presize { (factor * self.previous_frame_bytes).min(PRESIZED_BYTES_MAX) } else { 0 };
        // Counting back from the frame's size makes the last and largest copy a small part of the frame.
        let mut bytes = self.held_bytes() + self.missing();
        while bytes > presized.max(factor * self.held_bytes().max(FREE_BYTES)) {
            bytes = bytes.div_ceil(factor);
        }
        Some(bytes)
    }

    pub(super) fn continue_in(&mut self, mut upload: Buffer) {
        upload.extend(self.received());
        self.upload = Some(upload);
        self.buffer = BytesMut::new();
    }

    /// Whether [`Self::shorten_read`] would change anything.
    pub(super) fn has_long_reads(&self) -> bool {
        self.read_bytes > FREE_BYTES
    }

    /// Keeps the next read from taking in much that is not charged.
    pub(super) fn shorten_read(&mut self) {
        self.read_bytes = self.read_bytes.min(FREE_BYTES);
    }

    #[inline]
    fn grow(&mut self) {
        if self.previous_frame_bytes >= LARGE_BYTES_MIN {
            // Only the start of what is probably another upload, because it will be copied.
            self.read_bytes = READ_BYTES_MIN;
            return self.reallocate(self.missing().min(FREE_BYTES) + READ_BYTES_MIN);
        }
        if self.buffer.is_empty() && self.read_bytes == READ_BYTES_MIN {
            // An idle connection holds no buffer; the reactor allocates one when data arrives.
            self.buffer = BytesMut::new();
            return;
        }
        let wanted = self.read_bytes.max(self.missing().min((GROWTH_FACTOR - 1) * self.buffer.len()));
        if self.spare_capacity() < wanted && !self.buffer.try_reclaim(wanted) {
            self.reallocate(wanted);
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

    fn received(&self) -> &[u8] {
        self.upload.as_ref().map_or(&self.buffer, Buffer::as_ref)
    }

    fn length(&self) -> Option<i32> {
        self.received().first_chunk().copied().map(i32::from_be_bytes)
    }

    /// Bytes of the current frame that have not arrived yet.
    fn missing(&self) -> usize {
        self.length().map_or(0, |length| (length.max(0) as usize + 4).saturating_sub(self.held_bytes()))
    }
}

async fn read_upload(conn: &dyn Conn, upload: &mut Buffer, missing: usize) -> io::Result<usize> {
    let awaited = missing.min(upload.spare_capacity()).min(READ_BYTES_MAX);
    if awaited >= AWAITED_BYTES_MIN {
        with_timeout(AWAIT_TIMEOUT, conn.arrived(awaited)).await;
    }
    let start = upload.len();
    let read = conn.read_into(&mut upload.as_mut_capacity()[start..]).await?;
    upload.set_len(start + read);
    Ok(read)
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

    /// Receives one frame. Returns the bytes that each new buffer of its upload started with, and its size.
    fn receive(frames: &mut FrameReader, socket: &mut Bytes, pace: Pace) -> Vec<(usize, usize)> {
        let mut steps = Vec::new();
        loop {
            if let Some(frame) = frames.next(usize::MAX).unwrap() {
                assert!(frame == vec![7; frame.len()]);
                return steps;
            }
            if let Some(bytes) = frames.large_frame().and_then(|_| frames.next_buffer_bytes(pace, true)) {
                steps.push((frames.held_bytes(), bytes));
                frames.continue_in(Buffer::heap(bytes));
            }
            let packet = socket.len().min(1448);
            match &mut frames.upload {
                Some(upload) => upload.extend(&socket.split_to(packet.min(upload.spare_capacity()))),
                None => frames.buffer.put(socket.split_to(packet)),
            }
        }
    }

    #[test]
    fn only_the_start_of_a_prompt_clients_consecutive_large_frames_is_copied() {
        let sizes = [70_000, 100_000, 300_000, 1_050_000, 70_000];
        let mut socket = Bytes::from(sizes.map(frame).concat());
        let mut frames = FrameReader::default();
        receive(&mut frames, &mut socket, Pace::Prompt);
        for bytes in &sizes[1..] {
            let steps = receive(&mut frames, &mut socket, Pace::Prompt);
            assert!(matches!(steps[..], [(..2000, size)] if size == 4 + bytes), "{steps:?}");
        }
    }

    #[test]
    fn a_large_frame_is_not_kept_alive_and_justifies_a_limited_reservation() {
        for (previous, announced, reserved) in [(70_000, 280_000, 70_001), (1 << 20, 2 << 20, 524_289)] {
            let mut frames = reader_with(&frame(previous));
            frames.buffer.reserve(READ_BYTES_MIN);
            let previous = frames.next(previous).unwrap().unwrap();
            frames.grow();
            assert!(previous.is_unique());
            frames.buffer.put_i32(announced);
            assert_eq!(frames.next_buffer_bytes(Pace::Prompt, true), Some(reserved));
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
    fn an_upload_grows_with_the_received_bytes_and_copies_little() {
        for (pace, factor, copied_max) in [(Pace::Prompt, 4, 1_100_000), (Pace::Slow, 2, 3_050_000)] {
            let steps = receive(&mut FrameReader::default(), &mut frame(3_000_000).into(), pace);
            assert!(steps.iter().all(|(received, bytes)| *bytes <= factor * received), "{steps:?}");
            assert!(steps.iter().map(|(received, _)| received).sum::<usize>() < copied_max, "{steps:?}");
        }
    }
}
