//! Holds a leader's appends back while it hands over. They wait instead of failing, so that their responses
//! can name the successor, and so that an abandoned handover fails none.

use std::cell::RefCell;
use std::rc::Rc;

use crate::partition::Partition;
use crate::partition::core_move::StayGuard;
use crate::promise::{Notified, Notifier};

/// Has a notifier while appends are held.
#[derive(Default)]
pub(in crate::partition) struct AppendGate(RefCell<Option<Rc<Notifier>>>);

/// Lasts until it is dropped, a later one replaces it, or the leader epoch changes.
pub(crate) struct AppendHold {
    partition: Rc<Partition>,
    end: Rc<Notifier>,
    _guard: StayGuard,
}

impl AppendGate {
    pub(in crate::partition) fn open(&self) {
        self.replace(None);
    }

    /// `None` if the gate is open.
    pub(super) fn changed(&self) -> Option<Notified> {
        self.0.borrow().as_ref().map(|it| it.notified())
    }

    fn replace(&self, next: Option<Rc<Notifier>>) {
        if let Some(end) = self.0.replace(next) {
            end.notify_all();
        }
    }
}

impl AppendHold {
    pub(crate) async fn ended(self) {
        self.end.until_true(|| !self.is_current()).await;
    }

    fn is_current(&self) -> bool {
        self.partition.append_gate.0.borrow().as_ref().is_some_and(|it| Rc::ptr_eq(it, &self.end))
    }
}

impl Drop for AppendHold {
    fn drop(&mut self) {
        if self.is_current() {
            self.partition.append_gate.open();
        }
    }
}

impl Partition {
    pub(crate) fn hold_appends(self: &Rc<Self>) -> AppendHold {
        let end = Rc::<Notifier>::default();
        self.append_gate.replace(Some(end.clone()));
        AppendHold { partition: self.clone(), end, _guard: self.stay() }
    }

    /// Whether appends are held. Markers and coordinators' writes are refused meanwhile.
    #[inline]
    pub(crate) fn is_handing_over(&self) -> bool {
        self.append_gate.0.borrow().is_some()
    }
}
