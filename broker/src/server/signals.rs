//! Handles SIGTERM and SIGINT. The first signal starts a graceful shutdown and the second exits immediately.
//! Before clients are accepted, the first one aborts the startup.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use reactor::Handle;
use reactor::runtime::thread_spawn_error;
use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::admin::systemd;

/// The exit code that a shell reports for a process killed by SIGTERM.
const TERMINATED: i32 = 143;

/// Handles SIGXFSZ, so that exceeding `ulimit -f` fails the write instead of killing the process.
pub(crate) fn survive_file_size_limit() -> io::Result<()> {
    signal_hook::flag::register(SIGXFSZ, Arc::default()).map(drop)
}

/// Waits for signals on a dedicated thread, so that a stuck core cannot keep the process from exiting.
/// `is_open` is set once clients are accepted.
pub(crate) fn stop_on_signal(
    cores: Arc<OnceLock<Handle>>,
    is_open: Arc<AtomicBool>,
    timeout: Duration,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut interrupt) = {
        let _inside = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    let started = thread::Builder::new().name("signals".to_owned()).spawn(move || {
        runtime.block_on(async {
            let signal = wait(&mut terminate, &mut interrupt).await;
            if !is_open.load(Ordering::Acquire) {
                // No request was served yet, so exit at once; the next start recovers as after a crash.
                let _ = emulate_default_handler(signal);
            }
            tracing::info!("stopping; a second signal stops at once");
            systemd::notify_stopping();
            super::stop(cores.wait());
            if tokio::time::timeout(timeout, wait(&mut terminate, &mut interrupt)).await.is_err() {
                tracing::error!(
                    ?timeout,
                    "shutdown did not complete within shutdown_timeout_ms; exiting now, acknowledged \
                     records are safe"
                );
            }
            std::process::exit(TERMINATED);
        });
    });
    started.map(drop).map_err(thread_spawn_error)
}

async fn wait(terminate: &mut Signal, interrupt: &mut Signal) -> i32 {
    tokio::select! {
        _ = terminate.recv() => SIGTERM,
        _ = interrupt.recv() => SIGINT,
    }
}
