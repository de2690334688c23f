//! A file's [`WriteSlot`] on the core's ring.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use storage::buffer::Buffer;
use storage::disk::{Class, LocalFuture, Sync, WriteSlot};

use super::{OpenFile, is_worker_unavailable, misaligned};
use crate::core_context::CoreContext;
use crate::ring::driver::{Driver, Outcome, Pending};
use crate::ring::transfer::{Source, Transfer};
use crate::{dir_ops, fsyncs};

pub(super) struct RingWriteSlot {
    ctx: Rc<CoreContext>,
    driver: Rc<Driver>,
    file: Rc<OpenFile>,
    write: Option<Write>,
    /// The start of the write, if it counts as an fsync.
    durable_since_ns: Option<u64>,
}

enum Write {
    InRing(Pending),
    Elsewhere(LocalFuture<'static, io::Result<()>>),
}

impl RingWriteSlot {
    pub(super) fn new(ctx: Rc<CoreContext>, driver: Rc<Driver>, file: Rc<OpenFile>) -> Self {
        Self { ctx, driver, file, write: None, durable_since_ns: None }
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (result, outcome) = match self.write.as_mut().expect("a write has started") {
            Write::InRing(pending) => ready!(Pin::new(pending).poll(context)),
            Write::Elsewhere(write) => return write.as_mut().poll(context),
        };
        if result >= 0 {
            return Poll::Ready(Ok(()));
        }
        match (io::Error::from_raw_os_error(-result), outcome) {
            (error, Outcome::Transfer(transfer)) if is_worker_unavailable(&error) => {
                self.write = Some(self.repeat_on_helper(transfer));
                self.poll_write(context)
            }
            (error, _) => Poll::Ready(Err(error)),
        }
    }

    fn repeat_on_helper(&self, transfer: Transfer) -> Write {
        let (position, data, sync) = transfer.into_write().expect("a slot only writes");
        let file = self.file.file().clone();
        let work = move || dir_ops::write_at(&file, position, data.bytes(), sync);
        Write::Elsewhere(Box::pin(self.ctx.blocking(self.file.dir(), work)))
    }
}

impl WriteSlot for RingWriteSlot {
    fn start(&mut self, position: u64, data: Buffer, sync: Sync) {
        assert!(self.write.is_none(), "a slot has one write at a time");
        assert!(sync != Sync::Kernel && !data.is_empty(), "a slot makes direct writes");
        self.durable_since_ns = (sync == Sync::Durable).then(|| self.ctx.stalls.recent_ns());
        self.write = Some(match misaligned(position, data.as_ref()) {
            Some(error) => Write::Elsewhere(Box::pin(std::future::ready(Err(error)))),
            None => {
                let transfer =
                    Transfer::write(self.file.clone(), position, Source::Owned(data), sync, Class::Append);
                Write::InRing(self.driver.transfer(transfer))
            }
        });
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = ready!(self.poll_write(context));
        self.write = None;
        if let Some(since_ns) = self.durable_since_ns {
            fsyncs::record(Duration::from_nanos(self.ctx.stalls.recent_ns() - since_ns));
        }
        Poll::Ready(written)
    }
}
