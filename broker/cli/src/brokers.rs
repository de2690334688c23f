//! The flags with which a command connects to a cluster, and their precedence over the environment and the
//! profiles.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::Client;
use client::error::ClientError;
use client::settings::{ClientProperties, ClientSettings};

use crate::failure::Failure;
use crate::output::remark;
use crate::profile_store::ProfileStore;
use crate::time::duration_within;

/// Connection options shared by all commands that talk to brokers.
#[derive(clap::Args, Clone)]
pub struct Brokers {
    #[command(flatten)]
    flags: ClientFlags,
    /// The profile with the address and credentials [env: MILLSTREAM_PROFILE] [default: the current profile]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    profile: Option<String>,
    /// How long to wait and retry before failing, such as 500ms or 2m; a bare number is seconds
    #[arg(long, value_name = "DURATION", default_value = "30s", help_heading = HEADING)]
    #[arg(value_parser = duration_within("1 ms", "1 day"))]
    timeout: Duration,
}

/// The flags whose values a profile can hold.
#[derive(clap::Args, Clone)]
pub(crate) struct ClientFlags {
    /// Bootstrap brokers, separated by commas; the default port is 9092. Without this flag, commands use
    /// MILLSTREAM_BOOTSTRAP, the client settings, or 127.0.0.1:9092
    #[arg(short, long, value_name = "HOST:PORT", help_heading = HEADING)]
    #[arg(visible_aliases = ["bootstrap-server", "brokers"], aliases = ["bootstrap-servers", "broker-list", "bootstrap-controller"])]
    bootstrap: Vec<String>,
    /// The settings file of a Java or librdkafka client. Without this flag, commands use
    /// MILLSTREAM_COMMAND_CONFIG
    #[arg(short = 'F', long, value_name = "FILE", help_heading = HEADING)]
    #[arg(aliases = ["consumer.config", "producer.config"])]
    command_config: Option<PathBuf>,
    /// A client setting, by its name in Java, librdkafka or rpk; may be repeated
    #[arg(short = 'X', long, value_name = "KEY=VALUE", help_heading = HEADING)]
    #[arg(aliases = ["consumer-property", "producer-property"])]
    command_property: Vec<String>,
}

/// Client settings, with the places that they came from.
#[derive(Default)]
pub(crate) struct Layers {
    pub(crate) properties: ClientProperties,
    sources: Vec<String>,
    /// The current profile, if it is used although the user has not named it.
    implicit_profile: Option<String>,
}

const HEADING: &str = "Connection";
const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

impl Brokers {
    /// Connects to the first bootstrap broker that responds.
    pub fn connect(&self) -> Result<Client, ClientError> {
        let mut layers = self.layers()?;
        let connected = layers.connect(self.timeout);
        if let (Err(_), Some(name)) = (&connected, &layers.implicit_profile) {
            remark(&format!("using the current profile, {name}"));
        }
        connected
    }

    /// Fails if `-X` has a setting that would change the result, were it not ignored. `harmless` lists the values
    /// that ask for what the command does anyway. A file is exempt, because it is usually an application's.
    pub(crate) fn refuse_flagged(&self, name: &str, harmless: &[&str], hint: &str) -> Result<(), Failure> {
        match self.clone().take_flagged(name) {
            Some(value) if !harmless.iter().any(|it| it.eq_ignore_ascii_case(&value)) => {
                Err(Failure::usage(format!("{name}={value} would have no effect")).hint(hint))
            }
            _ => Ok(()),
        }
    }

    /// Removes a setting that the command applies itself from the `-X` flags, and returns its last value.
    pub(crate) fn take_flagged(&mut self, name: &str) -> Option<String> {
        let value_of = |flag: &str| Some(flag.strip_prefix(name)?.strip_prefix('=')?.trim().to_owned());
        let flags = &mut self.flags.command_property;
        let value = flags.iter().rev().find_map(|flag| value_of(flag));
        flags.retain(|flag| value_of(flag).is_none());
        value
    }

    fn layers(&self) -> Result<Layers, ClientError> {
        // A flag outranks the environment, which may be meant for another cluster.
        let ignores_variables = self.profile.as_ref().is_some_and(|name| !name.is_empty());
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty() && !ignores_variables);
        let file = variable("MILLSTREAM_COMMAND_CONFIG").map(PathBuf::from);
        let bootstrap = variable("MILLSTREAM_BOOTSTRAP").map(|it| it.to_string_lossy().into_owned());
        let given = self.flags.layers(file.as_deref(), bootstrap.as_deref())?;
        let named = || env::var_os("MILLSTREAM_PROFILE").map(|it| it.to_string_lossy().into_owned());
        let mut layers = Layers::default();
        let profile = match self.profile.clone().or_else(named) {
            Some(name) => Some(name).filter(|name| !name.is_empty()),
            // The current profile's credentials are only for its own brokers.
            None if given.properties.bootstrap().is_some() => None,
            None => {
                let current = ProfileStore::of_user().ok().map(|store| store.current()).transpose();
                layers.implicit_profile = current.map_err(invalid("the current profile"))?.flatten();
                layers.implicit_profile.clone()
            }
        };
        if let Some(name) = profile {
            let properties = ProfileStore::of_user().and_then(|store| store.read(&name));
            layers.add(format!("profile {}", name.escape_debug()), properties)?;
        }
        layers.properties.overlay(given.properties);
        layers.sources.extend(given.sources);
        if layers.properties.bootstrap().is_none() {
            layers.properties.set_bootstrap(DEFAULT_BOOTSTRAP);
        }
        Ok(layers)
    }
}

impl ClientFlags {
    /// Combines the flags with the file and the addresses from the environment.
    pub(crate) fn layers(&self, file: Option<&Path>, bootstrap: Option<&str>) -> Result<Layers, ClientError> {
        let mut layers = Layers::default();
        if let Some(path) = self.command_config.as_deref().or(file) {
            layers.add(path.display().to_string(), read_file(path))?;
        }
        if let Some(addresses) = bootstrap {
            layers.properties.set_bootstrap(addresses);
        }
        if !self.command_property.is_empty() {
            layers.add("-X".to_owned(), ClientProperties::parse_flags(&self.command_property))?;
        }
        if !self.bootstrap.is_empty() {
            let addresses = self.bootstrap.join(",");
            // An unset shell variable must not select the profile's cluster.
            if addresses.trim().is_empty() {
                return Err(invalid("--bootstrap")("the address is empty".to_owned()));
            }
            layers.properties.set_bootstrap(&addresses);
        }
        Ok(layers)
    }
}

impl Layers {
    fn add(&mut self, source: String, layer: Result<ClientProperties, String>) -> Result<(), ClientError> {
        self.properties.overlay(layer.map_err(invalid(&source))?);
        self.sources.push(source);
        Ok(())
    }

    fn connect(&mut self, timeout: Duration) -> Result<Client, ClientError> {
        let settings = self.resolve(ClientSettings::load)?;
        let addresses = self.properties.bootstrap().unwrap_or_default().split(',');
        Client::connect(&addresses.map(str::to_owned).collect::<Vec<_>>(), timeout, settings)
    }

    /// Resolves the settings, prints their warnings, and passes them to `load`.
    pub(crate) fn resolve<T>(
        &mut self,
        load: fn(&ClientProperties) -> Result<T, String>,
    ) -> Result<T, ClientError> {
        let sources =
            if self.sources.is_empty() { "client settings".to_owned() } else { self.sources.join(" and ") };
        for warning in self.properties.resolve().map_err(invalid(&sources))? {
            remark(&format!("warning: {sources}: {warning}"));
        }
        load(&self.properties).map_err(invalid(&sources))
    }
}

#[allow(clippy::disallowed_methods, reason = "commands run without a reactor")]
fn read_file(path: &Path) -> Result<ClientProperties, String> {
    ClientProperties::parse_file(&std::fs::read(path).map_err(|error| error.to_string())?)
}

fn invalid(source: &str) -> impl Fn(String) -> ClientError + use<> {
    let path = source.to_owned();
    move |why| ClientError::Properties { path: path.clone(), why }
}
