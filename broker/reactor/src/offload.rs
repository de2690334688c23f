//! Runs work on a helper thread, so that the core does not block.

use std::sync::{Arc, Mutex};

use storage::disk::LocalFuture;

use crate::host::{Job, host};

/// Runs slow or blocking work on a helper thread and returns its result.
pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload(job)).await.0
}

/// Like [`offload`], for a TLS handshake step, which is short, never blocks and has a client waiting.
pub async fn offload_promptly<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload_promptly(job)).await.0
}

/// Like [`offload_promptly`], for a handshake between nodes, which overtakes those of clients.
pub async fn offload_urgently<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload_urgently(job)).await.0
}

/// Like [`offload`], for a lookup in DNS or in a file that a connection to another node waits for.
pub async fn offload_lookup<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload_lookup(job)).await.0
}

/// Like [`offload`], for the validation of records that a producer waits for.
pub async fn offload_validation<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    run_offloaded(work, |job| host().offload_validation(job)).await.0
}

/// Like [`offload`], for a computation of some milliseconds that never blocks. An urgent one overtakes those
/// that wait. Also returns its CPU time in nanoseconds.
pub async fn offload_bulk<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
    is_urgent: bool,
) -> (T, u64) {
    run_offloaded(work, |job| host().offload_bulk(job, is_urgent)).await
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
                drop(host().offload_promptly(Box::new(move || _ = released.recv())));
                let client = host().offload_promptly(job("client"));
                drop((host().offload_urgently(job("node")), held));
                client.await;
                assert_eq!(reports.try_iter().collect::<Vec<_>>(), ["node", "client"]);
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        start(plan, Arc::new(main)).unwrap().join().unwrap();
    }

    #[test]
    fn urgent_bulk_work_waits_neither_for_lookups_nor_for_queued_responses() {
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let mut held = Vec::new();
                let mut hanging = || -> Job {
                    let (release, released) = mpsc::channel::<()>();
                    held.push(release);
                    Box::new(move || _ = released.recv())
                };
                (0..4).for_each(|_| drop(host().offload_bulk(hanging(), false)));
                (0..20).for_each(|_| drop(host().offload_lookup(hanging())));
                let compute = || {
                    let until_ns = thread_cpu_ns() + 1_000_000;
                    while thread_cpu_ns() < until_ns {}
                    std::thread::sleep(Duration::from_millis(50));
                };
                let urgent = host().offload_bulk(Box::new(compute), true);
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
                    (held, host().offload(Box::new(move || _ = released.recv())))
                };
                let occupied: Vec<_> = (0..8).map(occupy).collect();
                assert_eq!(with_timeout(Duration::from_secs(60), offload_promptly(|| 7)).await, Some(7));
                assert_eq!(with_timeout(Duration::from_secs(60), offload_lookup(|| 7)).await, Some(7));
                assert_eq!(with_timeout(Duration::from_secs(60), offload_validation(|| 7)).await, Some(7));
                drop(occupied);
            })
        };
        let plan = Plan { pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        start(plan, Arc::new(main)).unwrap().join().unwrap();
    }
}
