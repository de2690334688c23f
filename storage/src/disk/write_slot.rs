//! Repeated writes to one file that allocate nothing, for group commits.

use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use super::{Class, File, LocalFuture, Sync};
use crate::buffer::Buffer;

/// Makes one [`File::write_at`] of class `Append` at a time. The write continues if the slot is dropped.
pub trait WriteSlot {
    /// The previous write must have ended, and [`Self::poll`] must follow at once.
    fn start(&mut self, position: u64, data: Buffer, sync: Sync);
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// For files whose writes allocate anyway.
pub(super) struct BoxedWriteSlot<F: ?Sized> {
    file: Rc<F>,
    write: Option<LocalFuture<'static, io::Result<()>>>,
}

impl<F: ?Sized> BoxedWriteSlot<F> {
    pub(super) fn new(file: Rc<F>) -> Self {
        Self { file, write: None }
    }
}

impl<F: File + ?Sized + 'static> WriteSlot for BoxedWriteSlot<F> {
    fn start(&mut self, position: u64, data: Buffer, sync: Sync) {
        let file = Rc::clone(&self.file);
        let write = async move { file.write_at(position, data.freeze(), sync, Class::Append).await };
        assert!(self.write.replace(Box::pin(write)).is_none(), "a slot has one write at a time");
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = ready!(self.write.as_mut().expect("a write has started").as_mut().poll(context));
        self.write = None;
        Poll::Ready(written)
    }
}
