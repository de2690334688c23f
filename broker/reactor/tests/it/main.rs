//! Tests the runtime's guarantees on every implementation that this host supports.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "test code")]

mod compat;
mod conn;
mod disk;
mod limits;
mod scheduling;
mod sends;
mod stalls;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use reactor::runtime::Main;
use reactor::{Kind, Pin, Plan, host, start};
use storage::disk::{Class, Disk, LocalFuture};
use test_support::isolation::run_shared;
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
        Err(obstacle) => println!("skipping Ring: {obstacle}"),
    }
    kinds
}

/// Runs one ignored test of this binary in a child process.
fn child(test: &str, variables: &[(&str, &str)]) -> std::process::Output {
    run_shared();
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "--nocapture", test]);
    command.envs(variables.iter().copied()).output().unwrap()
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
