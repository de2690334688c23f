//! The trace of a verbose run: the brokers' log lines among the simulator's steps, with virtual timestamps.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use reactor::host;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry};

thread_local! {
    /// The name of the process that is running.
    static WHO: RefCell<Rc<str>> = RefCell::new(Rc::from(""));
}

pub(crate) fn set_current_process(name: &Rc<str>) {
    WHO.set(name.clone());
}

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        let process = WHO.with_borrow(Rc::clone);
        write!(line, "{} {process}/{}:", clock(host().now_ns()), host().core())
    }
}

/// Formats virtual time as seconds since the start.
pub(crate) fn clock(now_ns: u64) -> String {
    format!("{:12.6}", now_ns as f64 / 1e9)
}

/// Runs `work`, with logging if `is_verbose`.
pub(crate) fn with_logging_if<T>(is_verbose: bool, work: impl FnOnce() -> T) -> T {
    if is_verbose { with_logging(work) } else { work() }
}

/// Runs `work` with logging to standard error.
pub(crate) fn with_logging<T>(work: impl FnOnce() -> T) -> T {
    let lines = tracing_subscriber::fmt()
        .with_timer(VirtualTime)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_max_level(LevelFilter::DEBUG);
    let _guard = lines.finish().set_default();
    work()
}

/// Like [`with_logging_if`], and `layer` gets at least the errors in either case.
pub(crate) fn with_error_layer<T>(
    layer: impl Layer<Registry> + Send + Sync,
    is_verbose: bool,
    work: impl FnOnce() -> T,
) -> T {
    // With a single subscriber, tracing lets the first thread to reach a call site disable it for all.
    let _second = tracing::Dispatch::new(Registry::default().with(LevelFilter::ERROR));
    let lines = tracing_subscriber::fmt::layer().with_timer(VirtualTime).with_writer(std::io::stderr);
    let level = if is_verbose { LevelFilter::DEBUG } else { LevelFilter::ERROR };
    let lines = is_verbose.then(|| lines.with_ansi(false));
    let _guard = Registry::default().with(layer).with(lines).with(level).set_default();
    work()
}
