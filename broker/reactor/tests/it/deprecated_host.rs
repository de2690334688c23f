//! Programs that call or implement the `Host` of version 0.2.0 keep their behavior.
#![allow(deprecated, reason = "tests the deprecated names")]

use std::cell::RefCell;
use std::future::ready;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use futures_lite::future::block_on;
use reactor::host::set_host;
use reactor::{Conn, Host, Job, Listener, Load, Socket, host, offload};
use storage::disk::{Class, Disk, LocalFuture};

use super::check;

#[test]
fn deprecated_calls_reach_their_threads() {
    const THREADS: [&str; 6] = ["worker", "handshake", "handshake", "lookup", "validator", "bulk"];
    check(1, || async {
        assert_eq!(threads_of_functions().await, THREADS);
        let (sender, names) = mpsc::channel();
        let job = || -> Job {
            let sender = sender.clone();
            Box::new(move || sender.send(thread_name()).unwrap())
        };
        host().offload(job()).await;
        host().offload_promptly(job()).await;
        host().offload_urgently(job()).await;
        host().offload_lookup(job()).await;
        host().offload_validation(job()).await;
        host().offload_bulk(job(), true).await;
        assert_eq!(names.try_iter().collect::<Vec<_>>(), THREADS);
        host().breathe().await;
        host().yield_now().await;
        host().yield_as_read().await;
    });
}

#[test]
fn an_older_implementation_is_called_through_its_overrides() {
    let older = Rc::new(OlderHost::default());
    set_host(older.clone());
    block_on(threads_of_functions());
    assert_eq!(older.calls.take(), ["offload", "promptly", "promptly", "offload", "offload", "offload"]);
    for class in [Class::Background, Class::Append, Class::Read] {
        block_on(older.yield_as(class));
    }
    assert_eq!(older.calls.take(), ["breathe", "yield_now", "yield_now"]);
}

async fn threads_of_functions() -> [String; 6] {
    [
        offload::offload(thread_name).await,
        offload::offload_promptly(thread_name).await,
        offload::offload_urgently(thread_name).await,
        offload::offload_lookup(thread_name).await,
        offload::offload_validation(thread_name).await,
        offload::offload_bulk(thread_name, false).await.0,
    ]
}

fn thread_name() -> String {
    thread::current().name().unwrap().to_owned()
}

#[derive(Default)]
struct OlderHost {
    calls: RefCell<Vec<&'static str>>,
}

impl OlderHost {
    fn record(&self, call: &'static str, work: impl FnOnce()) -> LocalFuture<'static, ()> {
        self.calls.borrow_mut().push(call);
        work();
        Box::pin(ready(()))
    }
}

#[rustfmt::skip]
impl Host for OlderHost {
    fn breathe(&self) -> LocalFuture<'static, ()> { self.record("breathe", || ()) }
    fn yield_now(&self) -> LocalFuture<'static, ()> { self.record("yield_now", || ()) }
    fn offload(&self, work: Job) -> LocalFuture<'static, ()> { self.record("offload", work) }
    fn offload_promptly(&self, work: Job) -> LocalFuture<'static, ()> { self.record("promptly", work) }

    fn core(&self) -> usize { unreachable!() }
    fn cores(&self) -> usize { unreachable!() }
    fn now_ns(&self) -> u64 { unreachable!() }
    fn wall_ms(&self) -> i64 { unreachable!() }
    fn random(&self) -> u64 { unreachable!() }
    fn sleep(&self, _: Duration) -> LocalFuture<'static, ()> { unreachable!() }
    fn spawn(&self, _: Class, _: LocalFuture<'static, ()>) { unreachable!() }
    fn send(&self, _: usize, _: Job) -> bool { unreachable!() }
    fn listen(&self, _: SocketAddr, _: i32) -> io::Result<Rc<dyn Listener>> { unreachable!() }
    fn connect(&self, _: SocketAddr) -> LocalFuture<'static, io::Result<Rc<dyn Conn>>> { unreachable!() }
    fn adopt(&self, _: Socket) -> io::Result<Rc<dyn Conn>> { unreachable!() }
    fn connections_max(&self) -> usize { unreachable!() }
    fn disks(&self) -> Vec<Rc<dyn Disk>> { unreachable!() }
    fn load(&self) -> Load { unreachable!() }
}
