//! Parses schemas and converts records for one request, which may take much time and memory.
//!
//! A little work runs at once. For more, the request needs one of a few slots, so that the many threads that
//! mostly wait for brokers cannot all compute, and each slot bounds the memory of one conversion.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use client::error::ClientError;
use client::schemas::{Codec, Gate, RegistryError};
use fairness::{Reservation, Ticket};
use protocol::error_code::ErrorCode;
use schema::Cancellation;

use super::call::Call;
use crate::error::ApiError;

/// What a request may do without a slot: a few milliseconds, on records that need little memory.
const FREE_STEPS: usize = 256 << 10;
const FREE_INPUT_BYTES: usize = 16 << 10;
/// What a cache of schemas may hold without a reservation.
const FREE_SCHEMA_BYTES: usize = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Converter {
    call: Call,
    free_steps: usize,
    slot: Option<Slot>,
    deadline: Instant,
}

struct Slot {
    ticket: Ticket,
    charged_at: Cell<Instant>,
}

/// One user's parsed schemas, within the gateway's memory for those.
pub(super) struct Schemas {
    codec: Codec,
    reservation: Reservation,
}

impl Converter {
    pub(super) fn new(call: &Call) -> Self {
        Self { call: call.clone(), free_steps: FREE_STEPS, slot: None, deadline: Instant::now() + TIMEOUT }
    }

    /// Runs `work` until it ends without being cancelled. Fails at the deadline, or if the client has left.
    pub(super) fn run<T>(
        &mut self,
        input_bytes: usize,
        work: &dyn Fn(&Cancellation<'_>) -> T,
    ) -> Result<T, ClientError> {
        if self.slot.is_none() && input_bytes <= FREE_INPUT_BYTES && self.free_steps > 0 {
            let cancellation = Cancellation::after_steps(self.free_steps);
            let result = work(&cancellation);
            self.free_steps = cancellation.steps_left();
            if !cancellation.is_cancelled() {
                return Ok(result);
            }
        }
        loop {
            self.acquire()?;
            let should_stop = || self.should_stop();
            let cancellation = Cancellation::when(&should_stop);
            let result = cancellation.check().map(|()| work(&cancellation));
            if let Some(result) = result.ok().filter(|_| !cancellation.is_cancelled()) {
                return Ok(result);
            }
            self.check_wanted()?;
            self.slot.iter_mut().for_each(|slot| slot.ticket.requeue());
            self.wait_for_turn()?;
        }
    }

    /// Must precede a wait for brokers.
    pub(super) fn release(&mut self) {
        if let Some(Slot { ticket, charged_at }) = self.slot.take() {
            ticket.charge(charged_at.get().elapsed().as_nanos() as u64);
        }
    }

    fn acquire(&mut self) -> Result<(), ClientError> {
        if self.slot.is_some() {
            return Ok(());
        }
        let ticket = self.call.gateway().converters.enqueue(self.call.owner());
        self.slot = Some(Slot { ticket, charged_at: Cell::new(Instant::now()) });
        self.wait_for_turn()
    }

    fn wait_for_turn(&mut self) -> Result<(), ClientError> {
        let (slot, waker) = (
            self.slot.take().expect("a ticket was drawn"),
            Waker::from(Arc::new(Unparker(thread::current()))),
        );
        while slot.ticket.poll_turn(&waker).is_pending() {
            self.check_wanted()?;
            thread::park_timeout(10 * CHECK_INTERVAL);
        }
        slot.charged_at.set(Instant::now());
        self.slot = Some(slot);
        Ok(())
    }

    fn should_stop(&self) -> bool {
        let due = self.slot.as_ref().filter(|slot| slot.charged_at.get().elapsed() >= CHECK_INTERVAL);
        due.is_some_and(|Slot { ticket, charged_at }| {
            let elapsed = charged_at.replace(Instant::now()).elapsed();
            ticket.charge(elapsed.as_nanos() as u64) || self.check_wanted().is_err()
        })
    }

    fn check_wanted(&self) -> Result<(), ClientError> {
        if Instant::now() < self.deadline && !self.call.is_abandoned() {
            return Ok(());
        }
        let what =
            format!("the records could not be converted by their schemas within {} s", TIMEOUT.as_secs());
        Err(ClientError::Rejected { what, code: ErrorCode::REQUEST_TIMED_OUT, message: None })
    }
}

impl Schemas {
    pub(super) fn new(call: &Call) -> Self {
        Self {
            codec: Codec::default(),
            reservation: call.gateway().schema_memory.reservation(call.owner().user),
        }
    }

    /// Runs a function of the codec that may fetch and parse a schema. The outer error means that the schema
    /// does not fit in memory now.
    pub(super) fn load<T>(
        &mut self,
        converter: &mut Converter,
        action: impl FnOnce(&mut Codec, Gate<'_>) -> Result<T, RegistryError>,
    ) -> Result<Result<T, RegistryError>, ApiError> {
        let loaded = action(&mut self.codec, &mut || converter.acquire());
        if !self.reservation.resize(self.codec.memory_bytes().saturating_sub(FREE_SCHEMA_BYTES)) {
            *self = Self::new(&converter.call);
            return Err(ApiError::busy());
        }
        Ok(loaded)
    }

    /// Call before it becomes idle, so that idle caches leave half of the memory to those in use.
    pub(super) fn trim(&mut self, call: &Call) {
        if self.codec.memory_bytes() > FREE_SCHEMA_BYTES && self.reservation.is_scarce() {
            *self = Self::new(call);
        }
    }
}

struct Unparker(Thread);

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
