//! `millstream start`: runs the broker in the foreground.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::BoolishValueParser;
use cli::failure::Failure;
use cluster::controller::invalid_topic_name;
use config::{CommandLine, Config, ConfigError, InitialTopic, Sources, kafka_variables, secrets};

use super::logging::{self, LogFormat};
use crate::offline::stored_nodes;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream start --dev
  millstream start --config /etc/millstream/broker.toml
  millstream start /opt/kafka/config/server.properties --override num.partitions=8
  millstream start --dev --listen 127.0.0.1:9192 --set num.partitions=8
  millstream start --dev --topic orders:6 --topic payments:1")]
#[group(id = "start")]
pub(crate) struct Arguments {
    /// Configuration file: TOML that uses Kafka's setting names, or Apache Kafka's server.properties
    #[arg(value_name = "FILE", conflicts_with = "config")]
    file: Option<PathBuf>,
    /// Development mode: listen on 127.0.0.1:9092, store data in ./millstream-data, do not pin cores to
    /// CPUs, form groups without delay, and serve a console that can write on 127.0.0.1:9080, the schema
    /// registry on :8081 and the REST proxy on :8082
    #[arg(long)]
    dev: bool,
    /// Create a topic before clients are accepted, unless it exists; may be repeated
    #[arg(long = "topic", value_name = "NAME:PARTITIONS", requires = "dev", value_parser = initial_topic)]
    topics: Vec<InitialTopic>,
    /// Let a single node start a new cluster if its data directories are not formatted, which an unmounted
    /// disk causes too. The default with --dev and in the container image
    #[arg(long, env = "MILLSTREAM_AUTO_FORMAT", value_name = "BOOL", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    auto_format: Option<bool>,
    /// The same as FILE
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory (log.dirs)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Address for clients (listeners=PLAINTEXT://HOST:PORT)
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address for the HTTP metrics and health endpoints
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Number of cores to use; defaults to all CPUs available to this process
    #[arg(long, value_name = "N")]
    shards: Option<usize>,
    /// Like --set, but as for kafka-server-start: an unknown or unsupported setting is only a warning
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    #[command(flatten)]
    flags: SettingFlags,
}

/// The flags that `start` and the offline commands share.
#[derive(clap::Args, Default)]
pub(crate) struct SettingFlags {
    /// Set a setting, overriding the file and the environment; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    /// Set a default that applies unless the setting is configured elsewhere; may be repeated
    #[arg(long = "default", value_name = "KEY=VALUE")]
    pub(crate) defaults: Vec<String>,
    /// Format of the log lines on standard error
    #[arg(long, value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,
}

impl SettingFlags {
    pub(crate) fn command_line(&self) -> CommandLine {
        CommandLine {
            settings: self.settings.clone(),
            defaults: self.defaults.clone(),
            ..CommandLine::default()
        }
    }
}

impl Arguments {
    pub(crate) fn file(&self) -> Option<&Path> {
        self.file.as_deref().or(self.config.as_deref())
    }

    /// Whether there is a file, a setting on the command line, or the container image's variables.
    pub(crate) fn configures_anything(&self) -> bool {
        let is_in_image = kafka_variables::are_read(&environment());
        let settings = CommandLine { auto_format: None, ..self.command_line(false) };
        self.file().is_some() || settings != CommandLine::default() || is_in_image
    }

    /// Fails if FILE does not exist and may be part of a secret that the shell split off, which an error must
    /// not quote.
    pub(crate) fn reject_split_secret(&self) -> Result<(), Failure> {
        let mut assignments = self.overrides.iter().chain(&self.flags.settings).chain(&self.flags.defaults);
        let has_secret = assignments.any(|it| secrets::is_secret(it.split('=').next().unwrap_or(it).trim()));
        if has_secret && self.file.as_ref().is_some_and(|file| !file.exists()) {
            let failure = Failure::usage("cannot find FILE, whose name is hidden because it may be a secret");
            return Err(failure.hint("write a setting as one argument: --set 'KEY=VALUE'"));
        }
        Ok(())
    }

    /// Loads the configuration. An offline one is for another machine, and cannot be started.
    pub(crate) fn load(&self, is_offline: bool) -> Result<Config, String> {
        load_file(self.file(), &self.command_line(is_offline), load_for_start)
    }

    /// Loads the configuration without reading the metadata log, whose disk may hang.
    pub(crate) fn load_without_metadata(&self) -> Result<Config, String> {
        load_file(self.file(), &self.command_line(false), Config::load)
    }

    /// Loads the defaults and `--data-dir`, without the file, the environment or any other flag.
    pub(crate) fn load_data_dir_only(&self) -> Result<Config, String> {
        load_from(
            None,
            &CommandLine { data_dir: self.data_dir.clone(), ..CommandLine::default() },
            Vec::new(),
            Config::load,
        )
    }

    pub(crate) fn has_data_dir(&self) -> bool {
        self.data_dir.is_some()
    }

    fn command_line(&self, is_offline: bool) -> CommandLine {
        CommandLine {
            dev: self.dev,
            auto_format: self.auto_format,
            topics: self.topics.clone(),
            data_dir: self.data_dir.clone(),
            listen: self.listen.clone(),
            http: self.http.clone(),
            shards: self.shards,
            overrides: self.overrides.clone(),
            is_offline,
            ..self.flags.command_line()
        }
    }
}

fn initial_topic(text: &str) -> Result<InitialTopic, String> {
    let (name, count) = text.split_once(':').ok_or("add the number of partitions, as in orders:3")?;
    if let Some(reason) = invalid_topic_name(name) {
        return Err(reason);
    }
    let partitions = count.parse().ok().filter(|count| *count > 0);
    let partitions = partitions.ok_or("the number of partitions must be 1 or more")?;
    Ok(InitialTopic { name: name.to_owned(), partitions })
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    logging::start(arguments.flags.log_format);
    let loaded = arguments.reject_split_secret().and_then(|()| arguments.load(false).map_err(Failure::usage));
    let config = match loaded {
        Ok(config) => config,
        Err(failure) => return failure.report(),
    };
    for note in &config.notes {
        tracing::info!("{note}");
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    if let Some(error) = &config.start_obstacle {
        return Failure::failed(error.to_string()).report();
    }
    match super::run(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failure::failed(error.to_string()).report(),
    }
}

fn environment() -> Vec<(String, String)> {
    std::env::vars_os().filter_map(as_text).collect()
}

/// Converts an environment variable to text. Unrelated variables need not be valid UTF-8.
fn as_text((name, value): (OsString, OsString)) -> Option<(String, String)> {
    Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
}

#[allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]
fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| error.to_string())
}

/// Loads the configuration. In increasing precedence: defaults, the file, the environment, the command line.
pub(crate) fn load_config(file: Option<&Path>, command_line: &CommandLine) -> Result<Config, String> {
    load_file(file, command_line, Config::load)
}

type Load = fn(&Sources<'_>) -> Result<Config, ConfigError>;

/// Only a start and its checks consult the stored metadata, so that it never blocks a repair tool.
fn load_for_start(sources: &Sources<'_>) -> Result<Config, ConfigError> {
    Config::load_with(sources, &stored_nodes::read)
}

#[allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]
fn load_file(file: Option<&Path>, command_line: &CommandLine, load: Load) -> Result<Config, String> {
    let file = file.or_else(|| mounted_file(&environment(), kafka_variables::MOUNTED_FILES));
    let content = match file {
        Some(path) => {
            let content = std::fs::read(path);
            Some(content.map_err(|error| format!("cannot read {}: {error}", path.display()))?)
        }
        None => None,
    };
    let name = file.map(|path| path.display().to_string()).unwrap_or_default();
    load_from(content.as_deref().map(|content| (name.as_str(), content)), command_line, environment(), load)
}

/// Like [`load_config`], given the file's name and content.
pub(crate) fn load_content(
    file: Option<(&str, &[u8])>,
    command_line: &CommandLine,
) -> Result<Config, String> {
    load_from(file, command_line, environment(), Config::load)
}

#[allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]
fn load_from(
    file: Option<(&str, &[u8])>,
    command_line: &CommandLine,
    environment: Vec<(String, String)>,
    load: Load,
) -> Result<Config, String> {
    let command_line = &super::image::with_defaults(command_line, &environment);
    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let sources = Sources {
        file,
        environment,
        command_line,
        cpus: reactor::runtime::allowed_cpus().map_or(1, |allowed| allowed.cores()),
        host_name: host_name.trim(),
        read: read_file,
        resolve: |path| std::fs::canonicalize(path).ok(),
    };
    let mut config = load(&sources).map_err(|error| error.to_string())?;
    config.fit_memory(reactor::runtime::usable_bytes());
    Ok(config)
}

/// In the container image, returns the first of `paths` that exists. A path that cannot be checked is also
/// returned, and then fails startup, because the file may contain the security settings.
#[allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]
fn mounted_file<'a>(environment: &[(String, String)], paths: &[&'a str]) -> Option<&'a Path> {
    let mut paths = paths.iter().map(|path| Path::new(*path));
    kafka_variables::are_read(environment).then(|| paths.find(|it| !matches!(it.try_exists(), Ok(false))))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounted_file_is_read_only_in_the_image() {
        let image = [("MILLSTREAM_IN_IMAGE".to_owned(), "true".to_owned())];
        let (present, missing, broken) = ("Cargo.toml", "missing.properties", "Cargo.toml/server.properties");
        assert_eq!(mounted_file(&[], &[present]), None);
        assert_eq!(mounted_file(&image, &[missing]), None);
        assert_eq!(mounted_file(&image, &[missing, present]), Some(Path::new(present)));
        assert_eq!(mounted_file(&image, &[broken, present]), Some(Path::new(broken)));
    }
}
