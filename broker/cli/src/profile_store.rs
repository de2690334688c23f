//! The user's profiles on disk: `profiles/NAME.json` for each, and the name of the current one in
//! `current-profile`. Only the user can read them, and each file is replaced atomically.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor")]

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::{env, process};

use client::settings::ClientProperties;
use serde::{Deserialize, Serialize};

pub(crate) struct ProfileStore {
    directory: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct ProfileFile {
    version: u32,
    settings: BTreeMap<String, String>,
}

const FORMAT_VERSION: u32 = 1;
const NAME_BYTES_MAX: usize = 64;

impl ProfileStore {
    pub(crate) fn of_user() -> Result<Self, String> {
        // The XDG specification ignores relative paths.
        let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let config = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
        let config = config.ok_or("there is no directory for profiles; set XDG_CONFIG_HOME or HOME")?;
        Ok(Self { directory: config.join("millstream") })
    }

    /// The names of all profiles, sorted.
    pub(crate) fn names(&self) -> Result<Vec<String>, String> {
        let directory = self.directory.join("profiles");
        let entries = match fs::read_dir(&directory).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|error| failed("list", &directory, &error))?,
        };
        let name = |entry: &fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(".json")?.to_owned());
        let mut names: Vec<String> = entries.iter().filter_map(name).filter(|it| is_valid_name(it)).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) fn read(&self, name: &str) -> Result<ClientProperties, String> {
        let path = self.path_of(name)?;
        let text = json::text::read(&path).map_err(|error| failed_on_profile("read", &path, &error))?;
        // The parser's own message may quote a secret.
        let file: ProfileFile = serde_json::from_str(&text).map_err(|error| {
            format!("{}:{}: the file is not a valid profile; create it again", path.display(), error.line())
        })?;
        if file.version != FORMAT_VERSION {
            return Err(format!("{} has the unknown format version {}", path.display(), file.version));
        }
        let properties = ClientProperties::from_values(&file.settings);
        if properties.bootstrap().is_none() {
            return Err(format!("{} has no `bootstrap.servers`", path.display()));
        }
        Ok(properties)
    }

    pub(crate) fn write(&self, name: &str, properties: &ClientProperties) -> Result<(), String> {
        let file = ProfileFile { version: FORMAT_VERSION, settings: properties.values().clone() };
        let text = serde_json::to_string_pretty(&file).expect("a map of strings is valid JSON");
        replace(&self.path_of(name)?, &text)
    }

    pub(crate) fn delete(&self, name: &str) -> Result<(), String> {
        let path = self.path_of(name)?;
        fs::remove_file(&path).map_err(|error| failed_on_profile("delete", &path, &error))
    }

    pub(crate) fn current(&self) -> Result<Option<String>, String> {
        let path = self.current_path();
        match json::text::read(&path) {
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty())),
            // The file is missing or in another user's directory, as under `sudo -u`.
            Err(_) if !path.exists() => Ok(None),
            Err(error) => Err(failed("read", &path, &error)),
        }
    }

    pub(crate) fn set_current(&self, name: Option<&str>) -> Result<(), String> {
        replace(&self.current_path(), name.unwrap_or_default())
    }

    fn current_path(&self) -> PathBuf {
        self.directory.join("current-profile")
    }

    pub(crate) fn path_of(&self, name: &str) -> Result<PathBuf, String> {
        if !is_valid_name(name) {
            return Err(format!(
                "a profile name has up to {NAME_BYTES_MAX} of the characters a-z A-Z 0-9 . _ - and starts with \
                 a letter or digit"
            ));
        }
        Ok(self.directory.join("profiles").join(format!("{name}.json")))
    }
}

fn is_valid_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn replace(path: &Path, text: &str) -> Result<(), String> {
    let directory = path.parent().expect("the store's files are in its directory");
    let temporary = path.with_extension(format!("{}.tmp", process::id()));
    let write = || -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        writeln!(file, "{text}")?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| {
        // It may never have been created.
        let _ = fs::remove_file(&temporary);
        failed("write", path, &error)
    })
}

fn failed_on_profile(action: &str, path: &Path, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => "there is no such profile; `millstream profile list` shows them".to_owned(),
        _ => failed(action, path, error),
    }
}

fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {action} {}: {error}", path.display())
}
