//! A framed response, and the buffers that a core reuses for small responses.

use std::cell::RefCell;

use bytes::Bytes;
use protocol::primitives::{EncodeError, Writer};
use reactor::BytesPool;

use crate::vec_pool::VecPool;

/// Up to this size a response is copied into pooled memory, and its encoding buffer is reused.
const POOLED_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static ENCODING: VecPool<u8> = VecPool::default();
    static FRAMES: RefCell<BytesPool> = RefCell::default();
    static PARTS: VecPool<Bytes> = VecPool::default();
}

/// A response as a list of buffers for a vectored write. Record bytes are never copied into it.
pub(crate) struct Response {
    pub(crate) parts: Vec<Bytes>,
}

impl Response {
    pub(crate) fn empty() -> Self {
        Self { parts: PARTS.with(VecPool::take) }
    }

    /// Builds a length-prefixed frame from what `write` encodes.
    pub(crate) fn encode(
        write: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
    ) -> Result<Self, EncodeError> {
        let mut writer = Writer::append_to(ENCODING.with(VecPool::take));
        writer.i32(0);
        write(&mut writer)?;
        let mut frame = writer.into_vec();
        let length = i32::try_from(frame.len() - 4).expect("a response is smaller than 2 GiB");
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let mut response = Self::empty();
        if frame.len() > POOLED_BYTES_MAX {
            response.parts.push(frame.into());
        } else {
            response.parts.push(FRAMES.with_borrow_mut(|pool| pool.copy(&frame)).freeze());
            ENCODING.with(|buffers| buffers.put(frame));
        }
        Ok(response)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// Returns the list to the pool for another response.
    pub(crate) fn recycle(self) {
        PARTS.with(|buffers| buffers.put(self.parts));
    }
}
