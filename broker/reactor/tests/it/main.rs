//! Tests the runtime's guarantees on every implementation that this host supports.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "test code")]

mod conn;
mod disk;
mod limits;
mod scheduling;
mod sends;
mod stalls;

use std::process::Command;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io, thread};

use reactor::runtime::Main;
use reactor::{Kind, Pin, Plan, host, start};
use storage::disk::{Class, Disk, LocalFuture};
use test_support::isolation::run_shared;
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;

/// Runs `main` on every core, once for each kind of runtime.
fn check<F>(cores: usize, main: impl Fn() -> F + Clone + Send + Sync + 'static)
where
    F: Future<Output = ()> + 'static,
{
    for kind in kinds() {
        println!("on {kind:?}");
        let main = main.clone();
        run(kind, cores, Arc::new(move || Box::pin(main()))).unwrap();
    }
}

fn run(kind: Kind, cores: usize, main: Main) -> io::Result<()> {
    let dir = TestDir::new("reactor");
    let plan = Plan { kind, pin: Pin::Off, ..Plan::new(cores, vec![dir.path().to_owned()]) };
    start(plan, main)?.join()
}

/// Returns the kinds of runtime that work on this host, and prints the reason if one does not.
fn kinds() -> Vec<Kind> {
    run_shared();
    let mut kinds = vec![Kind::Portable];
    match reactor::probe::io_uring(1) {
        Ok(_) => kinds.push(Kind::Ring),
        Err(obstacle) => skip(format!("io_uring is not available: {obstacle}")),
    }
    kinds
}

/// Runs the calling test's `body` in a child process, in which no other test runs.
fn in_own_process(body: fn()) {
    const IS_CHILD: &str = "REACTOR_TEST_IS_CHILD";
    if env::var_os(IS_CHILD).is_some() {
        return body();
    }
    run_shared();
    let mut command = Command::new(env::current_exe().unwrap());
    // The test harness names each thread after its test.
    command.args(["--include-ignored", "--exact", "--nocapture", thread::current().name().unwrap()]);
    let output = command.env(IS_CHILD, "1").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

fn disk() -> Rc<dyn Disk> {
    host().disks().remove(0)
}

fn spawn(task: impl Future<Output = ()> + 'static) {
    host().spawn(Class::Append, Box::pin(task));
}

async fn sleep_ms(ms: u64) {
    host().sleep(Duration::from_millis(ms)).await;
}

/// Runs two futures as concurrent tasks on this core and waits for both.
async fn both(first: impl Future<Output = ()> + 'static, second: impl Future<Output = ()> + 'static) {
    let done = Rc::new(tokio::sync::Semaphore::new(0));
    let tasks: [LocalFuture<'static, ()>; 2] = [Box::pin(first), Box::pin(second)];
    for task in tasks {
        let done = done.clone();
        spawn(async move {
            task.await;
            done.add_permits(1);
        });
    }
    done.acquire_many(2).await.unwrap().forget();
}
