//! Sets up logging to standard error, as text or JSON. Nothing may log from a core's hot path.

use std::io::{self, IsTerminal};

use server::loggers;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{Format, Json, Writer};
use tracing_subscriber::fmt::{self, FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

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
        LogFormat::Json => lines.json().map_event_format(JsonFormat).boxed(),
    };
    tracing_subscriber::registry().with(loggers::filter(levels)).with(lines).init();
}

/// JSON lines whose `target` field is the logger name.
struct JsonFormat(Format<Json>);

impl<S, N> FormatEvent<S, N> for JsonFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(&with_logger_name(line, event.metadata().target()))
    }
}

/// Replaces the line's `target`, which follows the event's own fields.
fn with_logger_name(mut line: String, module: &str) -> String {
    let name = loggers::logger_name(module);
    let field = format!("\"target\":\"{module}\"");
    if let Some(start) = line.rfind(&field) {
        line.replace_range(start..start + field.len(), &format!("\"target\":\"{name}\""));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_target_is_the_logger_name() {
        let line =
            |field: &str, target: &str| format!(r#"{{"fields":{{"target":"{field}"}},"target":"{target}"}}"#);
        let (module, own) = ("server::net::listener", "millstream::process");
        assert_eq!(with_logger_name(line(module, module), module), line(module, "millstream::net::listener"));
        assert_eq!(with_logger_name(line(module, own), own), line(module, own));
    }
}
