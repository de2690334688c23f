use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reactor::offload::offload_to;
use reactor::{Handle, Kind, Message, Pin, Plan, Pool, host, start};
use storage::disk::{Class, LocalFuture};
use test_support::test_dir::TestDir;

use super::{check, kinds, run, sleep_ms, spawn};

#[test]
fn every_core_runs_main_and_knows_its_number() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let shared = seen.clone();
    check(3, move || {
        let seen = shared.clone();
        async move {
            assert_eq!(host().cores(), 3);
            seen.lock().unwrap().push(host().core());
        }
    });
    let mut seen = seen.lock().unwrap().clone();
    seen.sort_unstable();
    let expected: Vec<usize> = (0..3).flat_map(|core| vec![core; kinds().len()]).collect();
    assert_eq!(seen, expected);
}

#[test]
fn jobs_between_two_cores_keep_their_order() {
    check(2, || async {
        const JOBS: usize = 100_000;
        thread_local! { static NEXT: Cell<usize> = const { Cell::new(0) }; }
        let other = 1 - host().core();
        for number in 0..JOBS {
            let job = move || NEXT.with(|next| assert_eq!(next.replace(number + 1), number));
            host().send(other, Box::new(job));
            if number % 1000 == 0 {
                host().yield_as(Class::Background).await;
            }
        }
        while NEXT.get() < JOBS {
            sleep_ms(1).await;
        }
    });
}

#[test]
fn messages_and_jobs_share_one_order() {
    thread_local! { static NEXT: Cell<usize> = const { Cell::new(0) }; }
    struct Numbered(usize);
    impl Message for Numbered {
        fn deliver(self: Box<Self>) {
            assert_eq!(NEXT.replace(self.0 + 1), self.0);
        }
    }
    check(2, || async {
        const PAIRS: usize = 1000;
        let other = 1 - host().core();
        for pair in 0..PAIRS {
            host().send_message(other, Box::new(Numbered(2 * pair)));
            host().send(other, Box::new(move || Box::new(Numbered(2 * pair + 1)).deliver()));
        }
        while NEXT.get() < 2 * PAIRS {
            sleep_ms(1).await;
        }
    });
}

#[test]
fn a_task_that_is_always_runnable_starves_no_class_timer_or_message() {
    check(1, || async {
        let is_working = Rc::new(Cell::new(true));
        let flag = is_working.clone();
        let work = async move {
            while flag.get() {
                futures_lite::future::yield_now().await;
            }
        };
        host().spawn(Class::Append, Box::pin(work));
        for class in [Class::Append, Class::Read, Class::Background] {
            let (done_tx, done_rx) = tokio::sync::oneshot::channel();
            let task = async move {
                sleep_ms(1).await;
                host().send(0, Box::new(move || done_tx.send(()).unwrap()));
            };
            host().spawn(class, Box::pin(task));
            done_rx.await.unwrap();
        }
        is_working.set(false);
    });
}

#[test]
fn a_core_whose_main_has_returned_still_serves_the_others() {
    check(2, || async {
        if host().core() == 1 {
            return;
        }
        sleep_ms(20).await;
        let (reply_tx, reply_rx) = tokio::sync::oneshot::channel();
        host().send(
            1,
            Box::new(move || {
                let _ = reply_tx.send(host().core());
            }),
        );
        assert_eq!(reply_rx.await.unwrap(), 1);
    });
}

#[test]
fn a_core_can_send_to_itself_but_not_run_the_job_at_once() {
    check(1, || async {
        let ran = Arc::new(AtomicUsize::new(0));
        let shared = ran.clone();
        host().send(
            0,
            Box::new(move || {
                shared.fetch_add(1, Ordering::Relaxed);
            }),
        );
        assert_eq!(ran.load(Ordering::Relaxed), 0);
        while ran.load(Ordering::Relaxed) == 0 {
            sleep_ms(1).await;
        }
    });
}

#[test]
fn other_threads_reach_a_core_through_the_handle() {
    for kind in kinds() {
        let dir = TestDir::new("reactor");
        let plan = Plan { kind, pin: Pin::Off, ..Plan::new(2, vec![dir.path().to_owned()]) };
        let stop = Arc::new(tokio::sync::Notify::new());
        let shared = stop.clone();
        let main = move || {
            let stop = shared.clone();
            Box::pin(async move { stop.notified().await }) as _
        };
        let runtime = start(plan, Arc::new(main)).unwrap();
        let handle: Handle = runtime.handle();
        assert_eq!(handle.cores(), 2);
        let (reply_tx, reply_rx) = mpsc::channel();
        for round in 0..1000 {
            let reply_tx = reply_tx.clone();
            handle.send(round % 2, Box::new(move || reply_tx.send((round, host().core())).unwrap()));
            assert_eq!(reply_rx.recv_timeout(Duration::from_secs(60)).unwrap(), (round, round % 2));
        }
        for core in 0..2 {
            let stop = stop.clone();
            handle.send(core, Box::new(move || stop.notify_one()));
        }
        runtime.join().unwrap();
    }
}

#[test]
fn offloaded_work_runs_elsewhere_and_is_waited_for() {
    check(1, || async {
        let core = std::thread::current().id();
        let worker_thread = Arc::new(Mutex::new(None));
        let shared = worker_thread.clone();
        let work = move || *shared.lock().unwrap() = Some(std::thread::current().id());
        host().offload_to(Pool::Worker, Box::new(work)).await;
        assert!(worker_thread.lock().unwrap().is_some_and(|thread| thread != core));
    });
}

#[test]
fn sleep_is_never_early_and_not_very_late() {
    check(1, || async {
        // A busy host can make any one attempt late.
        for _ in 0..200 {
            let short_sleeps = async {
                for _ in 0..10 {
                    let due_ns = host().now_ns() + 2_000_000;
                    sleep_ms(2).await;
                    assert!(host().now_ns() >= due_ns, "woke early");
                }
                true
            };
            let long_sleep = async {
                sleep_ms(200).await;
                false
            };
            if futures_lite::future::or(long_sleep, short_sleeps).await {
                return;
            }
        }
        panic!("ten sleeps of 2 ms never ended before one of 200 ms");
    });
}

#[test]
fn yielding_background_task_keeps_foreground_latency_low() {
    check(1, || async {
        let working = Rc::new(Cell::new(true));
        let chunks = Rc::new(Cell::new(0_u64));
        let (flag, count) = (working.clone(), chunks.clone());
        let background = async move {
            while flag.get() {
                let start = host().now_ns();
                while host().now_ns() - start < 50_000 {
                    std::hint::spin_loop();
                }
                count.set(count.get() + 1);
                host().yield_as(Class::Background).await;
            }
        };
        host().spawn(Class::Background, Box::pin(background));
        let mut chunks_per_echo = round_trips(500, &chunks).await;
        // The task is owed a share of the time, of which fast echoes take little.
        while chunks.get() <= 10 {
            assert!(chunks_per_echo.len() < 100_000, "the background task was starved");
            chunks_per_echo.extend(round_trips(500, &chunks).await);
        }
        working.set(false);
        chunks_per_echo.sort_unstable();
        let median = chunks_per_echo[chunks_per_echo.len() / 2];
        // A core that polled its sockets only on a preempt timer would run milliseconds of chunks.
        assert!(median < 20, "{median} chunks ran during the median echo");
    });
}

/// Returns by how much `chunks` grew during each of `count` echoes on this core.
async fn round_trips(count: usize, chunks: &Cell<u64>) -> Vec<u64> {
    let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
    let near = host().connect(listener.local()).await.unwrap();
    let far = host().adopt(listener.accept().await.unwrap()).unwrap();
    spawn(async move {
        let mut buffer = BytesMut::new();
        while far.read(&mut buffer).await.is_ok_and(|n| n > 0) {
            far.write(&[buffer.split().freeze()]).await.unwrap();
        }
    });
    let request = [Bytes::from_static(&[7; 100])];
    let mut growths = Vec::new();
    for _ in 0..count {
        let before = chunks.get();
        near.write(&request).await.unwrap();
        let mut response = BytesMut::new();
        while response.len() < 100 {
            near.read(&mut response).await.unwrap();
        }
        growths.push(chunks.get() - before);
    }
    near.close();
    growths
}

#[test]
fn idle_runtime_uses_no_cpu() {
    super::in_own_process(|| kinds().into_iter().for_each(idle_for_a_second));
}

fn idle_for_a_second(kind: Kind) {
    let main = || {
        Box::pin(async {
            let listener = host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
            let near = host().connect(listener.local()).await.unwrap();
            spawn(async move {
                let _ = near.read(&mut BytesMut::new()).await;
            });
            sleep_ms(50).await;
            let before = cpu_ms();
            sleep_ms(1000).await;
            let used = cpu_ms() - before;
            assert!(used < 30, "{used} ms of CPU in an idle second");
        }) as _
    };
    run(kind, 2, Arc::new(main)).unwrap();
}

/// The CPU time that this process has used, according to `schedstat`.
fn cpu_ms() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/schedstat").unwrap();
    let mut total = 0;
    for task in std::fs::read_dir("/proc/self/task").unwrap() {
        let stat = std::fs::read_to_string(task.unwrap().path().join("schedstat")).unwrap_or_default();
        total += stat.split(' ').next().and_then(|ns| ns.parse::<u64>().ok()).unwrap_or(0);
    }
    assert!(!stat.is_empty());
    total / 1_000_000
}

#[test]
fn panic_in_a_job_stops_the_runtime() {
    for kind in kinds() {
        let main = || {
            Box::pin(async {
                if host().core() == 0 {
                    host().send(1, Box::new(|| panic!("on purpose")));
                }
                std::future::pending::<()>().await;
            }) as _
        };
        let error = run(kind, 2, Arc::new(main)).unwrap_err();
        assert!(error.to_string().contains("core 1"), "{error}");
    }
}

#[test]
fn panic_in_a_task_stops_the_runtime() {
    for kind in kinds() {
        let main = || {
            Box::pin(async {
                if host().core() == 1 {
                    spawn(async { panic!("on purpose") });
                }
                std::future::pending::<()>().await;
            }) as _
        };
        let error = run(kind, 2, Arc::new(main)).unwrap_err();
        assert!(error.to_string().contains("core 1"), "{error}");
    }
}

/// With `spin`, an idle core busy-polls, so senders need not wake it.
#[test]
fn a_core_that_spins_is_not_woken() {
    if !kinds().contains(&Kind::Ring) {
        return;
    }
    for (spin, expected) in [(Duration::ZERO, true), (Duration::from_secs(60), false)] {
        let was_woken = Arc::new(AtomicBool::new(!expected));
        let result = was_woken.clone();
        let main = move || -> LocalFuture<'static, ()> {
            let result = result.clone();
            Box::pin(async move {
                if host().core() == 0 {
                    // On a busy host, the other core may take long to fall asleep.
                    for _ in 0..1000 {
                        sleep_ms(20).await;
                        result.store(host().send(1, Box::new(|| {})), Ordering::Relaxed);
                        if !expected || result.load(Ordering::Relaxed) {
                            break;
                        }
                    }
                }
            })
        };
        let mut plan = Plan { kind: Kind::Ring, pin: Pin::Off, ..Plan::new(2, Vec::new()) };
        plan.cores.iter_mut().for_each(|core| core.spin = spin);
        start(plan, Arc::new(main)).unwrap().join().unwrap();
        assert_eq!(was_woken.load(Ordering::Relaxed), expected, "spins for {spin:?}");
    }
}

#[test]
fn each_pool_runs_on_its_own_threads() {
    check(1, || async {
        for (pool, name) in [
            (Pool::Worker, "worker"),
            (Pool::Handshake, "handshake"),
            (Pool::UrgentHandshake, "handshake"),
            (Pool::Lookup, "lookup"),
            (Pool::Validator, "validator"),
            (Pool::Bulk, "bulk"),
            (Pool::UrgentBulk, "bulk"),
        ] {
            assert_eq!(offload_to(pool, || std::thread::current().name().unwrap().to_owned()).await, name);
        }
    });
}

#[test]
fn no_helper_thread_has_the_lowest_priority() {
    check(1, || async {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        assert!((10..=nice().max(10)).contains(&offload_to(Pool::Worker, nice).await));
        for pool in [Pool::PromptWorker, Pool::Login, Pool::Lookup] {
            assert_eq!(offload_to(pool, nice).await, nice(), "{pool:?}");
        }
    });
}
