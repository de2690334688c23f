//! Measures how long a core's fsyncs and synchronous writes take.

use std::cell::RefCell;
use std::time::{Duration, Instant};

type Observer = Box<dyn Fn(u64)>;

thread_local! {
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

/// Has `observer` called with the nanoseconds that each fsync of the current core took.
pub fn observe(observer: impl Fn(u64) + 'static) {
    OBSERVER.set(Some(Box::new(observer)));
}

/// The caller boxes the result instead of `syncing`, so that the measurement needs no allocation.
pub(crate) async fn timed<T>(syncing: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let synced = syncing.await;
    record(started.elapsed());
    synced
}

pub(crate) fn record(duration: Duration) {
    let duration_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    OBSERVER.with_borrow(|observer| observer.iter().for_each(|observe| observe(duration_ns)));
}
