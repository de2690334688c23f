//! Runs work on a helper thread, so that the core does not block.

use std::sync::{Arc, Mutex};

use storage::disk::LocalFuture;

use crate::buffers::{Buffer, fault_in};
use crate::host::{Job, Pool, host};

/// Faulting in less costs a core about as much as asking a helper.
const FAULTED_BYTES_MIN: usize = 64 << 10;

/// Runs work on a helper thread and returns its result.
pub async fn offload_to<T: Send + 'static>(pool: Pool, work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload_to(pool, job)).await.0
}

/// Like [`offload_to`], but also returns the work's CPU time in nanoseconds.
pub async fn offload_timed<T: Send + 'static>(
    pool: Pool,
    work: impl FnOnce() -> T + Send + 'static,
) -> (T, u64) {
    run_offloaded(work, |job| host().offload_to(pool, job)).await
}

/// A buffer from this core's pool. If demand has outrun the pool, a helper thread faults it in.
pub async fn resident_buffer(bytes: usize) -> Buffer {
    let (mut buffer, is_resident) = host().buffers().lend(bytes);
    if is_resident || bytes < FAULTED_BYTES_MIN {
        return buffer;
    }
    let work = move || {
        fault_in(buffer.as_mut_capacity());
        buffer
    };
    Box::pin(offload_to(Pool::Pager, work)).await
}

async fn run_offloaded<T: Send + 'static, R>(
    work: impl FnOnce() -> T + Send + 'static,
    submit: impl FnOnce(Job) -> LocalFuture<'static, R>,
) -> (T, R) {
    // Not a channel, whose code is large and would be compiled for every type of result.
    let slot = Arc::new(Mutex::new(None));
    let filled = slot.clone();
    let report =
        submit(Box::new(move || *filled.lock().expect("the lock is not poisoned") = Some(work()))).await;
    let result = slot.lock().expect("the lock is not poisoned").take().expect("the work has completed");
    (result, report)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::{Context, Waker};
    use std::time::Duration;

    use super::*;
    use crate::busy::thread_cpu_ns;
    use crate::runtime::{Pin, Plan, start};
    use crate::timeout::with_timeout;

    #[test]
    fn abandoned_work_completes_without_a_panic() {
        let mut waiting = None;
        let mut pending = Box::pin(run_offloaded(
            || 7,
            |job| {
                waiting = Some(job);
                Box::pin(std::future::pending::<()>())
            },
        ));
        assert!(pending.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(pending);
        waiting.unwrap()();
    }

    #[test]
    fn handshakes_of_nodes_overtake_those_of_clients() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let ((held, released), (report, reports)) = (mpsc::channel::<()>(), mpsc::channel());
                let job = |name: &'static str| -> Job {
                    let report = report.clone();
                    Box::new(move || report.send(name).unwrap())
                };
                drop(host().offload_to(Pool::Handshake, Box::new(move || _ = released.recv())));
                let client = host().offload_to(Pool::Handshake, job("client"));
                drop((host().offload_to(Pool::UrgentHandshake, job("node")), held));
                client.await;
                assert_eq!(reports.try_iter().collect::<Vec<_>>(), ["node", "client"]);
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        start(plan, Arc::new(main)).unwrap().join().unwrap();
    }

    #[test]
    fn buffers_and_urgent_bulk_work_wait_neither_for_lookups_nor_for_queued_responses() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let mut held = Vec::new();
                let mut hanging = || -> Job {
                    let (release, released) = mpsc::channel::<()>();
                    held.push(release);
                    Box::new(move || _ = released.recv())
                };
                (0..4).for_each(|_| drop(host().offload_to(Pool::Bulk, hanging())));
                (0..20).for_each(|_| drop(host().offload_to(Pool::Lookup, hanging())));
                assert!(with_timeout(Duration::from_secs(60), resident_buffer(1 << 20)).await.is_some());
                let compute = || {
                    let until_ns = thread_cpu_ns() + 1_000_000;
                    while thread_cpu_ns() < until_ns {}
                    std::thread::sleep(Duration::from_millis(50));
                };
                let urgent = host().offload_to(Pool::UrgentBulk, Box::new(compute));
                drop(held.remove(0));
                let cpu_ns = with_timeout(Duration::from_secs(60), urgent).await.unwrap();
                assert!((1_000_000..50_000_000).contains(&cpu_ns), "{cpu_ns}");
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        start(plan, Arc::new(main)).unwrap().join().unwrap();
    }

    #[test]
    fn handshakes_lookups_and_validation_do_not_wait_behind_long_work() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let occupy = |_| {
                    let (held, released) = mpsc::channel::<()>();
                    (held, host().offload_to(Pool::Worker, Box::new(move || _ = released.recv())))
                };
                let occupied: Vec<_> = (0..8).map(occupy).collect();
                assert_eq!(
                    with_timeout(Duration::from_secs(60), offload_to(Pool::Handshake, || 7)).await,
                    Some(7)
                );
                assert_eq!(
                    with_timeout(Duration::from_secs(60), offload_to(Pool::Lookup, || 7)).await,
                    Some(7)
                );
                assert_eq!(
                    with_timeout(Duration::from_secs(60), offload_to(Pool::Validator, || 7)).await,
                    Some(7)
                );
                drop(occupied);
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
