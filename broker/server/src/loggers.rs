//! Loggers: the modules that have their own log level. Levels can be changed at runtime and are not
//! persisted.
//!
//! A logger has its module's path as its name, with `millstream` for this crate as for the binary.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use cluster::controller::{ApiError, Change, operation};
use protocol::error_code::ErrorCode;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::{Layer, Registry};

/// The loggers that are always listed. The names below them can also have their own level.
const MODULES: &[&str] = &[
    "client",
    "glommio",
    "http_api",
    "millstream::api",
    "millstream::auth",
    "millstream::auto_creation",
    "millstream::broker_connections",
    "millstream::connections",
    "millstream::control",
    "millstream::coordinator",
    "millstream::core_moves",
    "millstream::dynamic_config",
    "millstream::flight_recorder",
    "millstream::healing",
    "millstream::maintenance",
    "millstream::metadata",
    "millstream::net",
    "millstream::offline",
    "millstream::partition",
    "millstream::process",
    "millstream::replication",
    "millstream::request",
    "millstream::schemas",
    "millstream::shard",
    "millstream::share",
    "millstream::shutdown",
    "millstream::startup",
    "millstream::telemetry",
    "millstream::tier",
    "reactor",
    "security",
    "tiering",
];
/// The audit log. It does not inherit a level: `audit_log` controls its content, regardless of the other
/// levels.
pub(crate) const AUDIT: &str = "millstream::shard::access::audit";
/// The controllers' probes of the brokers' listeners. The manual shows this name, as it does [`AUDIT`].
pub(crate) const PROBES: &str = "millstream::controller::monitor";
/// The parent logger of all broker modules.
const BROKER: &str = "millstream";
/// Kafka: the root logger's level applies to every logger without its own.
const ROOT: &str = "root";

/// Kafka's level names. FATAL maps to ERROR, the highest level in `tracing`.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::ERROR),
    ("INFO", LevelFilter::INFO),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// The handle for changing the filter of the process's only log subscriber.
static FILTER: OnceLock<Handle<Filter, Registry>> = OnceLock::new();
/// The levels as the operator has set them, by logger name.
static CONFIGURED: Mutex<Option<Targets>> = Mutex::new(None);

/// Levels by logger name. It is consulted once for each log statement, and again after a change.
struct Filter(Targets);

impl Filter {
    fn allows(&self, line: &Metadata<'_>) -> bool {
        self.0.would_enable(&logger_name(line.target()), line.level())
    }
}

impl Layer<Registry> for Filter {
    fn register_callsite(&self, line: &'static Metadata<'static>) -> Interest {
        if self.allows(line) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, line: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        self.allows(line)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Layer::<Registry>::max_level_hint(&self.0)
    }
}

/// Creates the reloadable filter for the log subscriber, with the initial levels.
pub fn filter(levels: Targets) -> impl Layer<Registry> {
    let levels = with_audit(levels);
    let (filter, handle) = reload::Layer::new(Filter(levels.clone()));
    // Ignore a second call, because a second subscriber could not be installed anyway.
    if FILTER.set(handle).is_ok() {
        *configured() = Some(levels);
    }
    filter
}

/// Returns the logger name of a log line's target.
pub fn logger_name(target: &str) -> Cow<'_, str> {
    target.strip_prefix("server::").map_or(target.into(), |module| format!("{BROKER}::{module}").into())
}

fn with_audit(levels: Targets) -> Targets {
    let has_its_own = levels.iter().any(|(name, _)| name == AUDIT);
    if has_its_own { levels } else { levels.with_target(AUDIT, LevelFilter::INFO) }
}

/// Returns every logger with its effective level.
pub(crate) fn all() -> Vec<(String, String)> {
    let levels = configured().clone().unwrap_or_default();
    let modules = MODULES.iter().copied().chain([BROKER, PROBES, ROOT]).map(str::to_owned);
    let all: BTreeSet<String> = modules.chain(levels.iter().map(|(name, _)| name.to_owned())).collect();
    all.into_iter()
        .map(|name| {
            let level = level(&levels, &name);
            (name, level)
        })
        .collect()
}

/// Applies level changes atomically.
pub(crate) fn alter(changes: &[Change], validate_only: bool) -> Result<(), ApiError> {
    let mut configured = configured();
    let mut levels = configured.clone().unwrap_or_default();
    for change in changes {
        levels = altered(levels, change)?;
    }
    if !validate_only && let Some(filter) = FILTER.get() {
        // Reloading fails only if the subscriber no longer exists.
        let _ = filter.reload(Filter(levels.clone()));
        *configured = Some(levels);
    }
    Ok(())
}

fn configured() -> MutexGuard<'static, Option<Targets>> {
    CONFIGURED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn altered(levels: Targets, change: &Change) -> Result<Targets, ApiError> {
    let Change { name, value, .. } = change;
    let rejected = |code, message: String| Err(ApiError::new(code, message));
    match change.operation {
        operation::SET | operation::DELETE if !exists(&levels, name) => {
            rejected(ErrorCode::INVALID_CONFIG, format!("Logger {name} does not exist!"))
        }
        operation::SET => {
            let text = value.as_deref().unwrap_or_default();
            let Some((_, level)) = LEVELS.iter().find(|(name, _)| *name == text) else {
                let valid = LEVELS.map(|(name, _)| name).join(", ");
                let message = format!(
                    "Cannot set the log level of {name} to {text} as it is not a supported log level. Valid log levels are {valid}"
                );
                return rejected(ErrorCode::INVALID_CONFIG, message);
            };
            Ok(if name == ROOT { levels.with_default(*level) } else { levels.with_target(name, *level) })
        }
        operation::DELETE if name == ROOT => rejected(
            ErrorCode::INVALID_REQUEST,
            format!("Removing the log level of the {ROOT} logger is not allowed"),
        ),
        operation::DELETE => {
            let others = levels
                .iter()
                .filter(|(other, _)| other != name)
                .map(|(name, level)| (name.to_owned(), level));
            let others = with_audit(Targets::new().with_targets(others));
            Ok(levels.default_level().map_or(others.clone(), |level| others.with_default(level)))
        }
        other => rejected(
            ErrorCode::INVALID_REQUEST,
            format!("Operation {other} is not allowed for the BROKER_LOGGER resource"),
        ),
    }
}

fn exists(levels: &Targets, name: &str) -> bool {
    let is_in = |module: &&str| {
        name.strip_prefix(*module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    [AUDIT, BROKER, PROBES, ROOT].contains(&name)
        || MODULES.iter().any(is_in)
        || levels.iter().any(|(set, _)| set == name)
}

/// Returns a logger's effective level: that of the closest enclosing module that has one.
fn level(levels: &Targets, name: &str) -> String {
    // No module has the empty name, so it gets the default level.
    let name = if name == ROOT { "" } else { name };
    let all = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
    let level = all.into_iter().find(|level| levels.would_enable(name, level));
    level.map_or("OFF".to_owned(), |level| level.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, operation: i8, value: Option<&str>) -> Change {
        Change { name: name.to_owned(), operation, value: value.map(str::to_owned) }
    }

    #[test]
    fn submodules_inherit_levels_unless_overridden() {
        let mut levels: Targets = "info,glommio=warn".parse().unwrap();
        let mut set = |name: &str, value: Option<&str>| {
            let operation = if value.is_some() { operation::SET } else { operation::DELETE };
            levels = altered(levels.clone(), &change(name, operation, value)).unwrap();
            ["root", "millstream::net", "millstream::net::follow", "glommio"]
                .map(|name| level(&levels, name))
                .join(" ")
        };
        assert_eq!(set("millstream::net", Some("TRACE")), "INFO TRACE TRACE WARN");
        assert_eq!(set("millstream::net::follow", Some("FATAL")), "INFO TRACE ERROR WARN");
        assert_eq!(set("millstream::net", None), "INFO INFO ERROR WARN");
        assert_eq!(set("root", Some("DEBUG")), "DEBUG DEBUG ERROR WARN");
        assert_eq!(set("glommio", None), "DEBUG DEBUG ERROR DEBUG");
    }

    #[test]
    fn audit_log_keeps_its_level_unless_it_is_named() {
        let audit = |levels: &str| level(&with_audit(levels.parse().unwrap()), AUDIT);
        assert_eq!(["warn", "off", "info,millstream::shard=error"].map(audit), ["INFO"; 3]);
        assert_eq!(audit(&format!("info,{AUDIT}=off")), "OFF");
        let named = format!("warn,{AUDIT}=off").parse().unwrap();
        let reset = altered(named, &change(AUDIT, operation::DELETE, None)).unwrap();
        assert_eq!(level(&reset, AUDIT), "INFO");
    }

    #[test]
    fn the_names_in_the_manual_can_be_set() {
        assert_eq!(logger_name("server::net::listener"), "millstream::net::listener");
        for name in ["millstream::net", "millstream::controller::monitor", "millstream::shard::access::audit"]
        {
            let levels = altered("info".parse().unwrap(), &change(name, operation::SET, Some("DEBUG")));
            assert_eq!(level(&levels.unwrap(), &logger_name(name)), "DEBUG");
        }
    }

    #[test]
    fn unknown_loggers_and_levels_are_rejected() {
        let levels: Targets = "info,other=warn".parse().unwrap();
        for (name, operation, value, expected) in [
            ("millstream::nothing", operation::SET, Some("INFO"), ErrorCode::INVALID_CONFIG),
            ("millstream::network", operation::SET, Some("INFO"), ErrorCode::INVALID_CONFIG),
            ("", operation::DELETE, None, ErrorCode::INVALID_CONFIG),
            ("root", operation::SET, Some("info"), ErrorCode::INVALID_CONFIG),
            ("root", operation::SET, Some("ALL"), ErrorCode::INVALID_CONFIG),
            ("root", operation::DELETE, None, ErrorCode::INVALID_REQUEST),
            ("root", operation::APPEND, Some("INFO"), ErrorCode::INVALID_REQUEST),
        ] {
            let rejected = altered(levels.clone(), &change(name, operation, value)).unwrap_err();
            assert_eq!(rejected.code, expected, "{name}");
        }
        assert!(altered(levels, &change("other", operation::SET, Some("DEBUG"))).is_ok());
    }

    /// Fails if a module that logs has no logger in `MODULES`, or if that has a stale row.
    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test of the source tree")]
    fn modules_are_those_that_log() {
        fn logging_modules(path: &std::path::Path, module: &str) -> Vec<String> {
            if path.is_dir() {
                let entries = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
                let child =
                    |path: &std::path::Path| format!("{module}::{}", path.file_stem().unwrap().display());
                return entries.flat_map(|path| logging_modules(&path, &child(&path))).collect();
            }
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let logs = ["error", "warn", "info", "debug", "trace"]
                .iter()
                .any(|level| text.contains(&format!("tracing::{level}!(")));
            logs.then(|| module.to_owned()).into_iter().collect()
        }
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let crates = [
            ("src", BROKER),
            ("server/src", "server"),
            ("config/src", "config"),
            ("cli/src", "cli"),
            ("client/src", "client"),
            ("http/src", "http_api"),
            ("security/src", "security"),
            ("reactor/src", "reactor"),
            ("tiering/src", "tiering"),
        ];
        let modules = crates.map(|(source, name)| logging_modules(&root.join(source), name)).concat();
        let logger = |module: &String| {
            let name = logger_name(module);
            name.split("::").take(if name.starts_with(BROKER) { 2 } else { 1 }).collect::<Vec<_>>().join("::")
        };
        let logging: BTreeSet<String> = modules.iter().map(logger).chain(["glommio".to_owned()]).collect();
        assert_eq!(Vec::from_iter(logging), MODULES);
    }
}
