//! The flags with which a command connects to a cluster.

use std::path::PathBuf;
use std::time::Duration;

use client::admin::Client;
use client::error::ClientError;
use client::settings::SecuritySettings;

/// Connection options shared by all commands that talk to brokers.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Brokers {
    /// Bootstrap brokers, separated by commas
    #[arg(
        short,
        long,
        value_name = "HOST:PORT",
        env = "MILLSTREAM_BOOTSTRAP",
        default_value = "127.0.0.1:9092"
    )]
    #[arg(value_delimiter = ',')]
    bootstrap: Vec<String>,
    /// How long to wait and retry before failing
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// A Kafka client properties file with security.protocol, ssl.* and sasl.* settings
    #[arg(long, value_name = "FILE", env = "MILLSTREAM_COMMAND_CONFIG")]
    command_config: Option<PathBuf>,
}

impl Brokers {
    /// Connects to the first bootstrap broker that responds.
    pub(crate) fn connect(&self) -> Result<Client, ClientError> {
        let security = self.command_config.as_deref().map(SecuritySettings::read).transpose()?;
        Client::connect(&self.bootstrap, Duration::from_secs(self.timeout), security.unwrap_or_default())
    }
}
