//! A byte buffer between a connection and the workers. Its reader takes everything at once, so the slower
//! it is, the larger and cheaper its steps become.

use std::mem;

use tokio::sync::watch;

use crate::rest::call::Reservation;

#[derive(Clone)]
pub(super) struct Pipe(watch::Sender<State>);

/// Closes the pipe when it is dropped.
pub(super) struct PipeEnd(pub(super) Pipe);

struct State {
    bytes: Vec<u8>,
    capacity: usize,
    reservation: Reservation,
    /// Also set while the memory that all requests share is used up.
    is_full: bool,
    is_closed: bool,
}

impl Pipe {
    pub(super) fn new(capacity: usize, reservation: Reservation) -> Self {
        let state = State { bytes: Vec::new(), capacity, reservation, is_full: false, is_closed: false };
        Self(watch::Sender::new(state))
    }

    /// Always takes the bytes. It is up to the writer to pause while the pipe is full.
    pub(super) fn write(&self, bytes: &[u8]) {
        self.0.send_if_modified(|state| {
            let becomes_readable = state.bytes.is_empty() && !bytes.is_empty();
            state.bytes.extend_from_slice(bytes);
            let length = state.bytes.len();
            state.is_full = state.reservation.resize(length).is_err() || length >= state.capacity;
            becomes_readable
        });
    }

    /// `None` once the pipe is closed and empty.
    pub(super) fn take(&self) -> Option<Vec<u8>> {
        let mut taken = None;
        self.0.send_if_modified(|state| {
            taken = Some(mem::take(&mut state.bytes)).filter(|bytes| !bytes.is_empty() || !state.is_closed);
            state.reservation.resize(0).expect("a reservation can always shrink");
            mem::take(&mut state.is_full)
        });
        taken
    }

    pub(super) fn is_writable(&self) -> bool {
        let state = self.0.borrow();
        !state.is_full && !state.is_closed
    }

    /// Waits for bytes, or for the end.
    pub(super) async fn readable(&self) {
        self.until(|state| !state.bytes.is_empty()).await;
    }

    /// Waits for free space. Returns false if the pipe is closed.
    pub(super) async fn writable(&self) -> bool {
        self.is_writable() || self.until(|state| !state.is_full).await
    }

    pub(super) async fn closed(&self) {
        self.until(|_| false).await;
    }

    async fn until(&self, condition: fn(&State) -> bool) -> bool {
        self.0.subscribe().wait_for(|it| it.is_closed || condition(it)).await.is_ok_and(|it| !it.is_closed)
    }
}

impl Drop for PipeEnd {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| state.is_closed = true);
    }
}
