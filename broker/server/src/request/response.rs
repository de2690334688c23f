//! A framed response, and the buffers that a core reuses for small responses.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use protocol::primitives::{EncodeError, Writer};
use reactor::BytesPool;

use crate::spares::Spares;

/// Up to this size a response is copied into pooled memory, and its encoding buffer is reused.
const POOLED_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static BUFFERS: Buffers = Buffers::default();
}

#[derive(Default)]
struct Buffers {
    encoding: Cell<Vec<u8>>,
    frames: RefCell<BytesPool>,
    parts: Spares<Vec<Bytes>>,
}

/// A response as a list of buffers for a vectored write. Record bytes are never copied into it.
pub(crate) struct Response {
    pub(crate) parts: Vec<Bytes>,
}

impl Response {
    pub(crate) fn empty() -> Self {
        Self { parts: BUFFERS.with(|it| it.parts.take()) }
    }

    /// Builds a length-prefixed frame from what `write` encodes.
    pub(crate) fn encode(
        write: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
    ) -> Result<Self, EncodeError> {
        BUFFERS.with(|buffers| {
            let mut writer = Writer::append_to(buffers.encoding.take());
            writer.i32(0);
            write(&mut writer)?;
            Ok(buffers.frame(writer.into_vec()))
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// Returns the list to the pool for another response.
    pub(crate) fn recycle(self) {
        BUFFERS.with(|it| it.parts.put(self.parts));
    }
}

impl Buffers {
    #[inline]
    fn frame(&self, mut frame: Vec<u8>) -> Response {
        let length = i32::try_from(frame.len() - 4).expect("a response is smaller than 2 GiB");
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let mut parts = self.parts.take();
        if frame.len() > POOLED_BYTES_MAX {
            parts.push(frame.into());
        } else {
            parts.push(self.frames.borrow_mut().copy(&frame).freeze());
            frame.clear();
            self.encoding.set(frame);
        }
        Response { parts }
    }
}
