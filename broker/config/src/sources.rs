//! The inputs of a configuration, and the error if they are invalid.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use security::java_options::JavaOptions;
use security::sasl::settings::Sasl;

use super::keys::SASL_JAAS_CONFIG;
use super::listeners::Listener;
use super::values::{Problem, Values};
use super::{providers, sasl};

/// The settings from the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandLine {
    pub dev: bool,
    /// Whether a lone node may found a cluster in unformatted directories. By default, only with `dev` and in
    /// the container image.
    pub auto_format: Option<bool>,
    /// The topics to create before clients are accepted.
    pub topics: Vec<InitialTopic>,
    pub data_dir: Option<PathBuf>,
    /// host:port
    pub listen: Option<String>,
    /// host:port
    pub http: Option<String>,
    pub shards: Option<usize>,
    /// `key=value`, in the order given.
    pub settings: Vec<String>,
    /// Like `settings`, but with lower precedence than all other layers.
    pub defaults: Vec<String>,
    /// Like `settings`, but read like the lines of Apache Kafka's file.
    pub overrides: Vec<String>,
    /// Whether the configuration is for another machine. Placeholders then replace the content of the files
    /// and variables that it refers to.
    pub is_offline: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialTopic {
    pub name: String,
    pub partitions: i32,
}

/// The inputs from which a configuration is built.
#[derive(Clone, Debug)]
pub struct Sources<'a> {
    /// The file's path, whose extension may indicate the format, and its content.
    pub file: Option<(&'a str, &'a [u8])>,
    /// All environment variables. Those starting with `MILLSTREAM_` are used, and in the container image also
    /// those starting with `KAFKA_`.
    pub environment: Vec<(String, String)>,
    pub command_line: &'a CommandLine,
    /// How many CPUs this process may use.
    pub cpus: usize,
    /// The host name, which is advertised for listeners that do not specify a host.
    pub host_name: &'a str,
    /// File access for `config.providers`.
    pub read: providers::ReadFile,
    pub resolve: providers::ResolvePath,
}

impl Sources<'_> {
    /// Reads the listeners' SASL settings. An offline configuration gets a placeholder for its JAAS file.
    pub(crate) fn read_sasl(
        &self,
        values: &Values,
        listeners: &mut Vec<Listener>,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeMap<String, Sasl>, Vec<Problem>> {
        let java = JavaOptions::new(&self.environment, self.read);
        if !self.command_line.is_offline {
            return sasl::read(values, &java, listeners, warnings);
        }
        let mut values = values.clone();
        if java.property(sasl::JAAS_FILE).is_some() {
            values.set_if_absent(SASL_JAAS_CONFIG, sasl::JAAS_PLACEHOLDER);
        }
        sasl::read(&values, &JavaOptions::new(&[], self.read), listeners, warnings)
    }
}

/// The problems that make a configuration invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(pub Vec<Problem>);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}
