//! What a gateway has done and is doing, for the metrics page.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::StatusCode;

#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub requests: u64,
    pub refused: u64,
    pub failed: u64,
    pub workers: usize,
    pub waiting: usize,
    pub memory_bytes: usize,
    pub consumers: usize,
    pub partition_reads: usize,
}

#[derive(Default)]
pub(super) struct Responses {
    all: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
}

impl Responses {
    /// All, the refused and the failed ones.
    pub(super) fn totals(&self) -> [u64; 3] {
        [&self.all, &self.refused, &self.failed].map(|it| it.load(Ordering::Relaxed))
    }

    pub(super) fn count(&self, status: StatusCode) {
        self.all.fetch_add(1, Ordering::Relaxed);
        match status.as_u16() {
            429 | 503 => self.refused.fetch_add(1, Ordering::Relaxed),
            500.. => self.failed.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
    }
}
