//! The configuration that `millstream tune` starts from.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor")]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use cli::failure::Failure;
use config::{CommandLine, Config};
use tuning::tune::{Error, document};

use crate::process::command::load_content;

pub(super) struct Source {
    pub(super) config: Config,
    pub(super) toml: String,
    /// Whether the file is in the properties format, so that `toml` is a translation.
    pub(super) is_converted: bool,
    /// `None` for a new configuration.
    pub(super) path: Option<PathBuf>,
}

impl Source {
    pub(super) fn read(file: Option<&Path>, data_dirs: &[PathBuf]) -> Result<Self, Failure> {
        let Some(path) = file else { return Self::of_dirs(data_dirs) };
        let name = path.display().to_string();
        let unreadable = |error: io::Error| Failure::usage(format!("cannot read {name}: {error}"));
        let bytes = fs::read(path).map_err(unreadable)?;
        let config = load(&name, &bytes).map_err(Failure::usage)?;
        let text = security::properties::decode(&bytes).map_err(|error| unreadable(error.into()))?;
        let is_converted = name.to_ascii_lowercase().ends_with(".properties") || !document::is_toml(&text);
        let toml = if is_converted { properties_as_toml(&text) } else { text };
        Ok(Self { config, toml, is_converted, path: Some(path.to_owned()) })
    }

    fn of_dirs(dirs: &[PathBuf]) -> Result<Self, Failure> {
        if dirs.is_empty() {
            let hint = "name one with --data-dir DIR, or a configuration: millstream tune broker.toml";
            return Err(Failure::usage("there is no data directory to tune for").hint(hint));
        }
        let quoted = |dir: &PathBuf| {
            let absolute = std::path::absolute(dir).ok();
            let text = absolute.as_deref().and_then(Path::to_str).map(document::quoted);
            text.ok_or_else(|| Failure::usage(format!("`{}` is not a usable path", dir.display())))
        };
        let dirs = dirs.iter().map(quoted).collect::<Result<Vec<_>, _>>()?;
        let toml = format!("log.dirs = [{}]  # measured\n", dirs.join(", "));
        let config = load("--data-dir", toml.as_bytes()).map_err(Failure::usage)?;
        Ok(Self { config, toml, is_converted: false, path: None })
    }
}

/// Loads a file as `start` would, with the `MILLSTREAM_` variables.
pub(super) fn load(name: &str, bytes: &[u8]) -> Result<Config, String> {
    load_content(Some((name, bytes)), &CommandLine::default())
}

pub(super) fn failure(error: Error) -> Failure {
    Failure::failed(error.text).hint(error.hint)
}

fn properties_as_toml(text: &str) -> String {
    let entries = security::properties::read(text).expect("the configuration was loaded from this text");
    entries.iter().map(|entry| document::text_line(&entry.name, &entry.text)).collect()
}
