//! Handles SIGTERM and SIGINT. The first signal starts a graceful shutdown and the second exits immediately.
//! Before clients are accepted, the first one aborts the startup. SIGHUP reloads the TLS keys.

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use reactor::Handle;
use reactor::runtime::thread_spawn_error;
use server::queries;
use server::startup::Launch;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2, SIGXFSZ};
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::control::systemd;

/// The exit code that a shell reports for a process killed by SIGTERM.
const TERMINATED: i32 = 143;

/// The minimum time between two reloads.
const RELOAD_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps a closed terminal, log rotation scripts and `ulimit -f` from killing the process. Rust's runtime
/// does the same for SIGPIPE. The writes that cause such signals fail instead.
pub(crate) fn survive_incidental_signals() -> io::Result<()> {
    let survive = |signal| signal_hook::flag::register(signal, Arc::default()).map(drop);
    [SIGHUP, SIGUSR1, SIGUSR2, SIGXFSZ].into_iter().try_for_each(survive)
}

/// Waits for signals on a dedicated thread, so that a stuck core cannot keep the process from exiting.
pub(crate) fn stop_on_signal(
    cores: Arc<OnceLock<Handle>>,
    launch: Arc<Launch>,
    timeout: Duration,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut interrupt, hangup) = {
        let _inside = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?)
    };
    let started = thread::Builder::new().name("signals".to_owned()).spawn(move || {
        runtime.block_on(async {
            let reloading = tokio::spawn(reload_on_hangup(hangup, cores.clone(), launch.clone()));
            let signal = wait(&mut terminate, &mut interrupt).await;
            reloading.abort();
            if !launch.is_open() {
                // No request was served yet, so exit at once; the next start recovers as after a crash.
                let _ = emulate_default_handler(signal);
            }
            tracing::info!("stopping; a second signal stops at once");
            systemd::notify_stopping();
            server::stop(cores.wait());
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

async fn reload_on_hangup(mut hangup: Signal, cores: Arc<OnceLock<Handle>>, launch: Arc<Launch>) {
    while hangup.recv().await.is_some() {
        tracing::info!(
            "received SIGHUP: reloading changed TLS keys; the configuration file is not read again"
        );
        if let Some(cores) = cores.get().filter(|_| launch.is_open()) {
            cores.send(0, Box::new(queries::reload_tls_keys));
        }
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
}

async fn wait(terminate: &mut Signal, interrupt: &mut Signal) -> i32 {
    tokio::select! {
        _ = terminate.recv() => SIGTERM,
        _ = interrupt.recv() => SIGINT,
    }
}
