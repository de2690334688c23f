//! A thread outside the cores that runs the tasks of a Tokio runtime.

use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

pub struct ServiceThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

impl ServiceThread {
    pub fn spawn(name: &str, runtime: Runtime) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            // Do not wait for HTTP requests in flight: the cores have stopped, and any client could hold a
            // request open.
            let _ = runtime.block_on(stopped);
            runtime.shutdown_timeout(Duration::from_millis(100));
        });
        Ok(Self { stop, thread: thread? })
    }

    pub fn stop(self) {
        let _ = self.stop.send(());
        let _ = self.thread.join();
    }
}
