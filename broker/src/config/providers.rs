//! `config.providers`: values that stand elsewhere, so that secrets need not be in the file: `${file:/etc/secrets:password}` is
//! `password` of a properties file, `${dir:/run/secrets:password}` all of a file, `${env:PASSWORD}` a variable.
//!
//! Only the broker's own file may ask for it, never a value that comes over the network.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::client_properties;
use super::file::Entry;
use super::values::Problem;

/// Reads a file; why not, if it cannot.
pub(crate) type ReadFile = fn(&Path) -> Result<Vec<u8>, String>;

/// Where providers look.
pub(super) struct Elsewhere<'a> {
    pub(super) environment: &'a [(String, String)],
    pub(super) read: ReadFile,
}

#[derive(Clone, Debug)]
struct Provider {
    kind: Kind,
    /// None: all.
    allowed_paths: Option<Vec<PathBuf>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Environment,
    File,
    Directory,
}

const PROVIDERS: &str = "config.providers";

/// Kafka's own; others would be plug-ins.
const CLASSES: &[(&str, Kind)] = &[
    ("EnvVarConfigProvider", Kind::Environment),
    ("FileConfigProvider", Kind::File),
    ("DirectoryConfigProvider", Kind::Directory),
];

/// Puts values in the place of what refers to them. What configures providers is taken out.
pub(super) fn fill_in(entries: &mut Vec<Entry>, elsewhere: &Elsewhere<'_>) -> Vec<Problem> {
    let Some(named) = entries.iter().find(|entry| entry.name == PROVIDERS) else { return Vec::new() };
    let names: Vec<String> = named.text.split(',').map(|name| name.trim().to_owned()).collect();
    let (own, others): (Vec<_>, Vec<_>) =
        std::mem::take(entries).into_iter().partition(|entry| entry.name.starts_with("config.providers."));
    *entries = others;
    let mut problems = Vec::new();
    let mut providers = BTreeMap::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        match provider(name, &own) {
            Ok(provider) => _ = providers.insert(name.as_str(), provider),
            Err(Some(problem)) => problems.push(problem),
            Err(None) => {
                let at = entries.iter().find(|entry| entry.name == PROVIDERS).expect("found above");
                let message = format!("`{PROVIDERS}.{name}.class` is missing");
                problems.push(Problem { origin: at.value_at.clone(), message });
            }
        }
    }
    for entry in entries.iter_mut().filter(|entry| entry.name != PROVIDERS) {
        match filled_in(&entry.text, &providers, elsewhere) {
            Ok(text) => entry.text = text,
            Err(message) => problems.push(Problem { origin: entry.value_at.clone(), message }),
        }
    }
    problems
}

/// The error is None if nobody says what it is.
fn provider(name: &str, said: &[Entry]) -> Result<Provider, Option<Problem>> {
    let find = |what: &str| said.iter().find(|entry| entry.name == format!("{PROVIDERS}.{name}.{what}"));
    let class = find("class").ok_or(None)?;
    let problem = |entry: &Entry, message: String| Some(Problem { origin: entry.value_at.clone(), message });
    let simple = class.text.rsplit('.').next().unwrap_or_default().trim();
    let Some((_, kind)) = CLASSES.iter().find(|(known, _)| *known == simple) else {
        let known: Vec<_> = CLASSES.iter().map(|(class, _)| *class).collect();
        let message = format!("plug-ins are not supported; there are {}", known.join(", "));
        return Err(problem(class, message));
    };
    if let Some(pattern) = find("param.allowlist.pattern") {
        return Err(problem(pattern, "patterns of variables are not supported".to_owned()));
    }
    let allowed = find("param.allowed.paths");
    let paths = allowed.map(|entry| entry.text.split(',').map(|path| PathBuf::from(path.trim())).collect());
    Ok(Provider { kind: *kind, allowed_paths: paths })
}

fn filled_in(
    text: &str,
    providers: &BTreeMap<&str, Provider>,
    elsewhere: &Elsewhere<'_>,
) -> Result<String, String> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, reference)) = rest.split_once("${") {
        let Some((inner, behind)) = reference.split_once('}') else { break };
        let provider = inner.split_once(':').and_then(|(name, what)| Some((providers.get(name)?, what)));
        filled.push_str(before);
        match provider {
            Some((provider, what)) => {
                let value = provider.value(what, elsewhere).map_err(|why| format!("${{{inner}}}: {why}"))?;
                filled.push_str(&value);
            }
            // Kafka: what nobody provides stays as it is.
            None => filled.extend(["${", inner, "}"]),
        }
        rest = behind;
    }
    filled.push_str(rest);
    Ok(filled)
}

impl Provider {
    fn value(&self, what: &str, elsewhere: &Elsewhere<'_>) -> Result<String, String> {
        if self.kind == Kind::Environment {
            let found = elsewhere.environment.iter().find(|(name, _)| name == what);
            return found
                .map(|(_, value)| value.clone())
                .ok_or_else(|| "there is no such variable".to_owned());
        }
        let (path, key) = what.rsplit_once(':').ok_or("it names no file and what is meant in it")?;
        let path = Path::new(path);
        let is_allowed = |allowed: &Vec<PathBuf>| {
            !path.components().any(|part| part.as_os_str() == "..")
                && allowed.iter().any(|it| path.starts_with(it))
        };
        if !self.allowed_paths.as_ref().is_none_or(is_allowed) {
            return Err("it lies outside of the allowed paths".to_owned());
        }
        if self.kind == Kind::Directory {
            if key.contains('/') || key == ".." {
                return Err("a file's name is meant".to_owned());
            }
            let bytes = (elsewhere.read)(&path.join(key))?;
            return String::from_utf8(bytes).map_err(|_| "the file is not in UTF-8".to_owned());
        }
        let bytes = (elsewhere.read)(path)?;
        let mut said =
            client_properties::read(&path.to_string_lossy(), &bytes).map_err(|error| error.to_string())?;
        said.remove(key).ok_or_else(|| format!("the file has no `{key}`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{CommandLine, Config, Sources};

    fn load(text: &str) -> Result<Config, String> {
        let read: ReadFile = |path| match path.to_str() {
            Some("/etc/secrets") => Ok(b"dir=/data\npass word=x\n".to_vec()),
            Some("/run/s/dir") => Ok(b"/other".to_vec()),
            _ => Err("No such file".to_owned()),
        };
        let sources = Sources {
            file: Some(("server.properties", text.as_bytes())),
            environment: vec![("DIR".to_owned(), "/env".to_owned())],
            command_line: &CommandLine::default(),
            cpus: 1,
            host_name: "here",
            read,
        };
        Config::load(&sources).map_err(|error| error.to_string())
    }

    const HEAD: &str = "config.providers=env,file, dir\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
        config.providers.dir.param.allowed.paths=/run/s\n";

    #[test]
    fn values_come_from_where_the_file_says() {
        for (text, dirs) in [
            ("${env:DIR}", "/env"),
            ("${file:/etc/secrets:dir}/x", "/data/x"),
            ("${dir:/run/s:dir}", "/other"),
            ("/a${HOME}", "/a${HOME}"),
            ("/a${b:c}", "/a${b:c}"),
        ] {
            let config = load(&format!("{HEAD}log.dirs={text}")).unwrap();
            assert_eq!(config.log_dirs, [PathBuf::from(dirs)], "{text}");
            assert!(!config.warnings.iter().any(|it| it.contains("providers")), "{:?}", config.warnings);
        }
        assert_eq!(
            load("log.dirs=${env:DIR}").unwrap().log_dirs,
            [PathBuf::from("${env:DIR}")],
            "nobody provides"
        );
    }

    #[test]
    fn what_is_not_there_refuses_the_start_and_shows_no_secret() {
        for (text, why) in [
            ("log.dirs=${env:X}", "server.properties:6:10: ${env:X}: there is no such variable"),
            (
                "log.dirs=${file:/etc/secrets:x}",
                "server.properties:6:10: ${file:/etc/secrets:x}: the file has no `x`",
            ),
            ("log.dirs=${file:/nowhere:x}", "server.properties:6:10: ${file:/nowhere:x}: No such file"),
            (
                "log.dirs=${dir:/etc:secrets}",
                "server.properties:6:10: ${dir:/etc:secrets}: it lies outside of the allowed paths",
            ),
            (
                "log.dirs=${dir:/run/s/../../etc:secrets}",
                "server.properties:6:10: ${dir:/run/s/../../etc:secrets}: it lies outside of the allowed paths",
            ),
        ] {
            assert_eq!(load(&format!("{HEAD}{text}")).unwrap_err(), why);
        }
        let plug_in =
            load("config.providers=v\nconfig.providers.v.class=com.example.Vault\nlog.dirs=/a").unwrap_err();
        assert!(plug_in.starts_with("server.properties:2:26: plug-ins are not supported"), "{plug_in}");
        let nameless = load("config.providers=v\nlog.dirs=/a").unwrap_err();
        assert_eq!(nameless, "server.properties:1:18: `config.providers.v.class` is missing");
    }
}
