use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::process::{self, Command};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::stalls::{self, Stall, Work};
use reactor::{Pin, Plan, budget, host, start};
use storage::disk::Class;
use test_support::test_dir::TestDir;

use super::{check, disk, in_own_process, kinds, sleep_ms};

const HELD_NS: u64 = 20_000_000;

thread_local! {
    static STALLS: RefCell<Vec<Stall>> = const { RefCell::new(Vec::new()) };
}

fn observe() {
    stalls::observe(|stall| STALLS.with_borrow_mut(|all| all.push(stall)));
}

/// Counts CPU time, so that other tests do not change the result.
fn compute(time_ns: u64) {
    let until_ns = host().busy_ns() + time_ns;
    while host().busy_ns() < until_ns {}
}

async fn stall_of(work: &str) -> Stall {
    for _ in 0..10_000 {
        match STALLS.with_borrow(|all| all.iter().copied().find(|it| it.work.to_string().ends_with(work))) {
            Some(stall) => return stall,
            None => sleep_ms(1).await,
        }
    }
    panic!("no stall of {work} among {:?}", STALLS.take());
}

#[test]
fn a_stall_names_its_task_or_message_and_has_its_cpu_time() {
    check(1, || async {
        observe();
        let line = line!() + 1;
        host().spawn(Class::Read, Box::pin(async { compute(HELD_NS) }));
        let named = || {
            stalls::name_work(Work::Named("sorting"));
            compute(HELD_NS);
        };
        host().send(0, Box::new(named));
        host().send(0, Box::new(|| std::thread::sleep(Duration::from_nanos(HELD_NS))));
        for work in [&format!("stalls.rs:{line}"), "sorting"] {
            let stall = stall_of(work).await;
            assert!((HELD_NS * 9 / 10..HELD_NS * 2).contains(&stall.cpu_ns), "{stall:?}");
        }
        let blocked = stall_of("a message from another thread").await;
        assert!(blocked.is_descheduled() && blocked.duration_ns >= HELD_NS, "{blocked:?}");
    });
}

#[test]
fn a_pause_of_the_process_during_a_file_operation_is_reported() {
    in_own_process(|| {
        for kind in kinds() {
            let dir = TestDir::new("reactor-pause");
            let pipe = dir.path().join("pipe");
            assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
            let plan = Plan { kind, pin: Pin::Off, ..Plan::new(1, vec![dir.path().to_owned()]) };
            start(plan, Arc::new(move || Box::pin(pause_while_opening(pipe.clone()))))
                .unwrap()
                .join()
                .unwrap();
        }
    });
}

/// Opening a pipe blocks until it has a writer. The core has no timer of its own meanwhile.
async fn pause_while_opening(pipe: PathBuf) {
    const SCRIPT: &str = r#"sleep 0.05; kill -STOP $0; sleep 0.3; kill -CONT $0; : > "$1""#;
    observe();
    let mut pauser =
        Command::new("sh").args(["-c", SCRIPT, &process::id().to_string()]).arg(pipe).spawn().unwrap();
    disk().sync_dir("pipe").await.unwrap_err();
    assert!(pauser.wait().unwrap().success());
    sleep_ms(1).await;
    let stalls = STALLS.take();
    let paused_ns: u64 = stalls.iter().filter(|it| it.is_descheduled()).map(|it| it.duration_ns).sum();
    assert!(paused_ns > 150_000_000, "{stalls:?}");
}

#[test]
fn a_loop_that_checks_its_budget_lets_timers_fire_in_every_class() {
    for class in [Class::Append, Class::Read, Class::Background] {
        check(1, move || async move {
            let steps = Rc::new(Cell::new(0));
            let counter = steps.clone();
            let looping = async move {
                while counter.replace(counter.get() + 1) < 1000 {
                    compute(100_000);
                    budget::yield_if_spent().await;
                }
            };
            host().spawn(class, Box::pin(looping));
            while steps.get() < 20 {
                sleep_ms(1).await;
            }
            assert!(steps.get() < 100, "{} steps ran before the timer", steps.get());
        });
    }
}
