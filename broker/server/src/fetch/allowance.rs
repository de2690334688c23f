//! Decides how many bytes a fetch may read, and charges them until its response is written.
//!
//! A reader that is catching up reserves its response first, and gets less as memory runs short. One at the
//! end of its logs, or one for which nothing is left, reserves nothing and has a small limit. A fetch returns
//! a whole batch whatever its limit is, so only large batches ever have to wait for long.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use reactor::timeout::with_timeout;

use crate::memory::{Charge, Memory, Need, Use};

/// The default size limit of a batch.
pub(crate) const RESERVED_BYTES_MIN: usize = 1 << 20;
/// A core whose account cannot offer this much borrows.
const PREFERRED_BYTES: usize = 8 << 20;
/// The limit without a reservation, as a fraction of the core's account and while that is scarce.
const UNRESERVED_DIVISOR: usize = 32;
const UNRESERVED_BYTES_MIN: usize = 64 << 10;
/// Enough for a busy core 0 to grant a loan.
const LOAN_TIMEOUT: Duration = Duration::from_millis(20);
/// Half of the time after which clients give up on a request by default.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

/// What a connection's last fetch says about its next one.
#[derive(Default)]
pub(crate) struct Allowance {
    /// The size of the last response, unless a limit cut it short.
    complete_bytes: Cell<Option<usize>>,
    /// About the size of the last batch that exceeded its fetch's limit.
    oversized_bytes: Cell<usize>,
    /// Passes from the fetch to the connection's writer.
    response: Cell<Option<Charge>>,
}

pub(crate) struct Grant {
    pub(crate) bytes_max: usize,
    pub(crate) charge: Charge,
}

/// A request's `min_bytes` and `max_bytes`.
#[derive(Clone, Copy)]
pub(crate) struct WantedBytes {
    pub(crate) min: usize,
    pub(crate) max: usize,
}

impl Grant {
    fn reserved(charge: Charge, wanted: WantedBytes) -> Self {
        // A new limit costs a message to every core of the fetch, so there are few different ones.
        let rounded = if charge.bytes() < wanted.max { 1 << charge.bytes().ilog2() } else { wanted.max };
        Self { bytes_max: rounded.max(wanted.min).min(charge.bytes()), charge }
    }

    fn unreserved(memory: &Rc<Memory>, usage: Use) -> Self {
        let share = if memory.is_scarce(usage) { 0 } else { memory.core_bytes(usage) / UNRESERVED_DIVISOR };
        let floor = if usage == Use::Replication { RESERVED_BYTES_MIN } else { UNRESERVED_BYTES_MIN };
        Self { bytes_max: share.max(floor), charge: memory.charge(usage, 0) }
    }

    /// Waits in line for one batch. `None` if its turn does not come in time.
    pub(crate) async fn queued(memory: &Rc<Memory>, batch_bytes: usize) -> Option<Self> {
        let acquiring = memory.acquire(Use::Fetch, Need::exactly(batch_bytes));
        let charge = Box::pin(with_timeout(QUEUE_TIMEOUT, acquiring)).await?;
        Some(Self { bytes_max: batch_bytes, charge })
    }

    /// The size to queue for, if the core cannot afford to keep the records that were found.
    pub(crate) fn shortfall(&self, memory: &Memory) -> Option<usize> {
        let bytes = self.charge.bytes();
        let is_large = self.charge.usage() == Use::Fetch && self.charge.own_bytes() > UNRESERVED_BYTES_MIN;
        let batch_bytes = if bytes > self.bytes_max { bytes } else { bytes.min(RESERVED_BYTES_MIN) };
        (is_large && memory.is_overdrawn(Use::Fetch)).then_some(batch_bytes)
    }
}

impl Allowance {
    pub(crate) async fn grant(&self, memory: &Rc<Memory>, usage: Use, wanted: WantedBytes) -> Grant {
        let unreserved = Grant::unreserved(memory, usage);
        if self.complete_bytes.get().is_some_and(|it| it.max(wanted.min) <= unreserved.bytes_max / 2) {
            return unreserved;
        }
        let bytes_min = RESERVED_BYTES_MIN.max(self.oversized_bytes.get());
        let least = Need::between(bytes_min, wanted.max);
        if usage == Use::Replication {
            return Grant::reserved(memory.charge(usage, memory.suggested_bytes(usage, least)), wanted);
        }
        let pool_bytes = if memory.is_contended(usage) { 0 } else { memory.process_bytes(usage) };
        let preferred = PREFERRED_BYTES.min(pool_bytes / 16).max(wanted.min.min(pool_bytes / 4));
        let need = Need::between(preferred.min(wanted.max).max(bytes_min), wanted.max);
        let charge = match memory.try_acquire(usage, need) {
            None => Box::pin(with_timeout(LOAN_TIMEOUT, memory.acquire(usage, need))).await,
            charge => charge,
        };
        charge
            .or_else(|| memory.try_acquire(usage, least))
            .map_or(unreserved, |it| Grant::reserved(it, wanted))
    }

    /// Makes the next fetch reserve enough for such a batch.
    pub(crate) fn record_shortfall(&self, bytes: usize) {
        self.oversized_bytes.update(|it| it.max(bytes));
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
