//! Sets up logging to standard error, as text or JSON. Nothing may log from a core's hot path.

use std::io::{self, IsTerminal};

use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::loggers;

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// The default log levels.
const DEFAULT_LEVELS: &str = "info,glommio=warn";

/// Initializes logging. `MILLSTREAM_LOG` sets the levels, e.g. `info,millstream::net=debug`; [`loggers`] can
/// change them at runtime.
pub(crate) fn start(format: LogFormat) {
    let given = std::env::var("MILLSTREAM_LOG").ok().and_then(|levels| levels.parse::<Targets>().ok());
    let levels = given.unwrap_or_else(|| DEFAULT_LEVELS.parse().expect("the default levels are valid"));
    // Drop a line that cannot be written, for example on a full disk. Reporting that failure on standard
    // error would terminate the process.
    let lines = fmt::layer().log_internal_errors(false).with_writer(io::stderr);
    let lines = match format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).with_target(false).boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    tracing_subscriber::registry().with(loggers::filter(levels)).with(lines).init();
}
