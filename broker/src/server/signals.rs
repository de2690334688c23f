//! SIGTERM and SIGINT: the first stops gracefully, the second at once. Before clients are let in the first ends the start.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use reactor::Handle;
use reactor::machine::no_thread;
use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::admin::systemd;

/// What a shell reports for a process that SIGTERM ended.
const TERMINATED: i32 = 143;

/// A file that reaches the limit of `ulimit -f` fails one write then, not the process.
pub(crate) fn outlive_file_size_limit() -> io::Result<()> {
    signal_hook::flag::register(SIGXFSZ, Arc::default()).map(drop)
}

/// Watches from a thread of its own, so that a stuck core cannot keep the process from ending. `is_open`: clients are let in.
pub(crate) fn stop_on_signal(
    cores: Arc<OnceLock<Handle>>,
    is_open: Arc<AtomicBool>,
    patience: Duration,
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
                // Nobody was answered yet: the next start finds what a crash would leave.
                let _ = emulate_default_handler(signal);
            }
            tracing::info!("stopping; a second signal stops at once");
            systemd::stopping();
            super::stop(cores.wait());
            if tokio::time::timeout(patience, wait(&mut terminate, &mut interrupt)).await.is_err() {
                tracing::error!(
                    ?patience,
                    "not stopped within shutdown_timeout_ms; acknowledged records are safe"
                );
            }
            std::process::exit(TERMINATED);
        });
    });
    started.map(drop).map_err(no_thread)
}

async fn wait(terminate: &mut Signal, interrupt: &mut Signal) -> i32 {
    tokio::select! {
        _ = terminate.recv() => SIGTERM,
        _ = interrupt.recv() => SIGINT,
    }
}
