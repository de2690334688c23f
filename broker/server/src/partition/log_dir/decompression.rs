//! The decompression of produced batches on the core.

use std::cell::RefCell;
use std::rc::Rc;

use protocol::records::compression::Decompressor;

use crate::pacer::Pacer;

#[derive(Default)]
pub(in crate::partition) struct Decompression {
    decompressor: RefCell<Decompressor>,
    pacer: Rc<Pacer>,
}

impl Decompression {
    /// For a queued batch: each partition's queue has its own task, and a request may start hundreds.
    pub(in crate::partition) async fn wait_for_turn(&self, cost_ns: u64) {
        self.pacer.admit(cost_ns).await;
    }

    #[inline]
    pub(in crate::partition) fn run<T>(&self, work: impl FnOnce(&mut Decompressor) -> T) -> T {
        work(&mut self.decompressor.borrow_mut())
    }
}
