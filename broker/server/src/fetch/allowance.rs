//! Decides how many bytes a fetch may read, and charges them until its response is written.
//!
//! A reader that is catching up reserves its response first, and gets less as memory runs short. One at the
//! end of its logs reserves nothing and never waits, in return for a small limit.

use std::cell::Cell;
use std::rc::Rc;

use crate::memory::{Charge, Memory, Need, Use};

/// The default size limit of a batch, one of which a fetch returns whatever its own limit is.
pub(crate) const RESERVED_BYTES_MIN: usize = 1 << 20;
/// The limit without a reservation, as a fraction of the core's account and while that is scarce.
const UNRESERVED_DIVISOR: usize = 32;
const UNRESERVED_BYTES_MIN: usize = 64 << 10;

/// What a connection's last fetch says about its next one.
#[derive(Default)]
pub(crate) struct Allowance {
    /// The size of the last response, unless a limit cut it short.
    complete_bytes: Cell<Option<usize>>,
    /// The size of the last response, if its first batch exceeded the limit.
    oversized_bytes: Cell<usize>,
    /// Passes from the fetch to the connection's writer.
    response: Cell<Option<Charge>>,
}

pub(crate) struct Grant {
    pub(crate) bytes_max: usize,
    pub(crate) charge: Charge,
}

impl Grant {
    pub(crate) fn reserved(charge: Charge) -> Self {
        Self { bytes_max: charge.bytes(), charge }
    }
}

impl Allowance {
    /// Grants memory for a response of `bytes_min` to `bytes_max`, or returns what to wait for.
    pub(crate) fn try_grant(
        &self,
        memory: &Rc<Memory>,
        usage: Use,
        (bytes_min, bytes_max): (usize, usize),
    ) -> Result<Grant, Need> {
        let unreserved = match memory.is_scarce(usage) {
            true => UNRESERVED_BYTES_MIN,
            false => (memory.core_bytes(usage) / UNRESERVED_DIVISOR).max(UNRESERVED_BYTES_MIN),
        };
        if self.complete_bytes.get().is_some_and(|it| it.max(bytes_min) <= unreserved / 2) {
            let floor = if usage == Use::Replication { RESERVED_BYTES_MIN } else { 0 };
            return Ok(Grant { bytes_max: unreserved.max(floor), charge: memory.charge(usage, 0) });
        }
        let need = Need::between(RESERVED_BYTES_MIN.max(self.oversized_bytes.get()), bytes_max);
        if usage == Use::Replication {
            return Ok(Grant::reserved(memory.charge(usage, memory.suggested_bytes(usage, need))));
        }
        memory.try_acquire(usage, need).map(Grant::reserved).ok_or(need)
    }

    /// `charge` has the size of the records that were found.
    pub(crate) fn finish(&self, Grant { bytes_max, charge }: Grant, is_limited: bool) {
        let bytes = charge.bytes();
        self.complete_bytes.set((!is_limited).then_some(bytes));
        self.oversized_bytes.set(if bytes > bytes_max { bytes } else { self.oversized_bytes.get() / 8 * 7 });
        self.response.set(Some(charge));
    }

    pub(crate) fn take_response_charge(&self) -> Option<Charge> {
        self.response.take()
    }
}
