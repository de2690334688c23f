//! Stopping early. The first SIGINT or SIGTERM stops the current run and keeps the partial results; the
//! second exits immediately.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

/// A flag that stops one run early. It also reads as set after a stop signal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stop(Arc<AtomicBool>);

static REQUESTED: OnceLock<Arc<AtomicBool>> = OnceLock::new();
/// Shell convention: the exit code is 128 plus the signal number.
const EXIT_CODE_BASE: i32 = 128;

impl Stop {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed) || is_requested()
    }
}

/// Whether a stop signal was received.
pub(crate) fn is_requested() -> bool {
    REQUESTED.get().is_some_and(|requested| requested.load(Ordering::Relaxed))
}

/// Installs the signal handlers. The command must then check [`is_requested`] or a [`Stop`] at least once per
/// second.
pub(crate) fn install_handlers() -> io::Result<()> {
    let requested = REQUESTED.get_or_init(Arc::default);
    for signal in [SIGINT, SIGTERM] {
        // Order: the handler that exits must check the flag before the other handler sets it.
        flag::register_conditional_shutdown(signal, EXIT_CODE_BASE + signal, Arc::clone(requested))?;
        flag::register(signal, Arc::clone(requested))?;
    }
    Ok(())
}
