//! `config.providers`: resolves references to external values, which keeps secrets out of the file.
//! `${file:/etc/secrets:password}` is the key `password` in a properties file, `${dir:/run/secrets:password}`
//! is the content of a file, and `${env:PASSWORD}` is an environment variable.
//!
//! Any layer of the static configuration may use references, but a value received over the network never may.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster::access::JavaRegex;
use settings::setting::has_reference;
use settings::units::Unit;

use super::file::Entry;
use super::sasl::JAAS_PLACEHOLDER;
use super::secrets;
use super::values::{Origin, Problem, Values};
use super::variables::to_variable_form;

/// Reads a file, or returns the reason for the failure.
pub(crate) type ReadFile = fn(&Path) -> Result<Vec<u8>, String>;

/// Returns a file's canonical path, or `None` if it does not exist.
pub(crate) type ResolvePath = fn(&Path) -> Option<PathBuf>;

/// Access to the environment and the files that providers read.
pub(crate) struct ExternalSources<'a> {
    pub environment: &'a [(String, String)],
    pub read: ReadFile,
    pub resolve: ResolvePath,
    /// Whether the configuration is for another machine, so that nothing may be read.
    pub is_offline: bool,
}

impl ExternalSources<'_> {
    pub(crate) fn read_text(&self, path: &Path) -> Result<String, String> {
        security::text::decode(&(self.read)(path)?).map_err(|error| error.to_string())
    }
}

#[derive(Clone, Debug)]
struct Provider {
    kind: Kind,
    /// `None` allows all paths.
    allowed_paths: Option<Vec<PathBuf>>,
    /// `None` allows all variables.
    allowed_variables: Option<JavaRegex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Environment,
    File,
    Directory,
}

const PROVIDERS: &str = "config.providers";

/// The first of the numbers that stand in for other values. A number is valid as a host, port, ID or
/// password.
const FIRST_PLACEHOLDER: usize = 50_000;

/// Kafka's built-in providers. Any other class would be a plug-in.
const CLASSES: &[(&str, Kind)] = &[
    ("EnvVarConfigProvider", Kind::Environment),
    ("FileConfigProvider", Kind::File),
    ("DirectoryConfigProvider", Kind::Directory),
];

/// What providers have contributed to a configuration.
#[derive(Clone, Debug, Default)]
pub struct Provided {
    /// The origins of the values that contain text from a provider.
    pub origins: Vec<Origin>,
    /// That text, unless it went into a password, which is never shown anyway.
    pub texts: Vec<String>,
}

/// The declared providers, and the values in which references were found.
#[derive(Default)]
pub(crate) struct Providers {
    by_name: BTreeMap<String, Provider>,
    /// The origins of values that contain text from a provider, which may be a secret.
    provided: Vec<Origin>,
    /// See [`Provided::texts`].
    texts: Vec<String>,
    /// The origins of values with a `${...}` that no provider resolves.
    unresolved: Vec<Origin>,
    /// The references that were replaced by placeholders. The same reference gets the same one.
    placeholders: Vec<String>,
}

impl Providers {
    /// Extracts the provider settings from `sources`. Later sources take precedence.
    pub(crate) fn take(
        sources: &mut [&mut Vec<Entry>],
        problems: &mut Vec<Problem>,
        warnings: &mut Vec<String>,
    ) -> Self {
        let mut own = Vec::new();
        for entries in sources.iter_mut() {
            own.extend(entries.extract_if(.., |entry| entry.name.starts_with("config.providers.")));
        }
        let mut providers = Self::default();
        let named = sources.iter().flat_map(|entries| entries.iter()).rfind(|entry| entry.name == PROVIDERS);
        if let Some(named) = named {
            for name in named.text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
                match provider(name, &named.value_at, &mut own) {
                    Ok(provider) => _ = providers.by_name.insert(name.to_owned(), provider),
                    Err(problem) => problems.push(problem),
                }
            }
        }
        let unused = |entry: &Entry| {
            format!("{}: ignored, because it belongs to no provider in `{PROVIDERS}`", entry.name_at)
        };
        warnings.extend(own.iter().map(unused));
        providers
    }

    /// Replaces the references in a value. The substituted text is not searched for further references.
    pub(crate) fn substitute(
        &mut self,
        entry: &mut Entry,
        external: &ExternalSources<'_>,
    ) -> Result<(), Problem> {
        let (mut filled, mut literal) = (String::new(), String::new());
        let mut rest = entry.text.as_str();
        while let Some((before, reference)) = rest.split_once("${") {
            let Some((inner, after)) = reference.split_once('}') else { break };
            match inner.split_once(':').and_then(|(name, what)| Some((self.by_name.get(name)?, what))) {
                Some(_) if external.is_offline => {
                    filled.extend([before, &self.placeholder(inner)]);
                    self.provided.push(entry.value_at.clone());
                }
                Some((provider, what)) => {
                    let value = provider.value(what, external).map_err(|why| Problem {
                        origin: entry.value_at.clone(),
                        message: format!("${{{inner}}}: {why}"),
                    })?;
                    filled.extend([before, &value]);
                    // The entry may still be named after its variable.
                    let is_secret = secrets::is_secret(&entry.name.to_lowercase().replace('_', "."));
                    self.texts.extend((!is_secret).then_some(value));
                    self.provided.push(entry.value_at.clone());
                }
                // Kafka: a reference to an unknown provider is left unchanged.
                None => {
                    filled.extend([before, "${", inner, "}"]);
                    literal.extend(["${", inner, "}"]);
                }
            }
            rest = after;
        }
        if has_reference(&literal) || has_reference(rest) {
            self.unresolved.push(entry.value_at.clone());
        }
        entry.text = filled + rest;
        Ok(())
    }

    pub(crate) fn into_provided(self) -> Provided {
        Provided { origins: self.provided, texts: self.texts }
    }

    fn placeholder(&mut self, reference: &str) -> String {
        let index = self.placeholders.iter().position(|it| it == reference).unwrap_or_else(|| {
            self.placeholders.push(reference.to_owned());
            self.placeholders.len() - 1
        });
        (FIRST_PLACEHOLDER + index).to_string()
    }

    /// In an offline configuration, removes the entries that a placeholder cannot stand in for. Returns the
    /// names of all entries with placeholders.
    pub(crate) fn skip_placeholders(&self, entries: &mut Vec<Entry>) -> Vec<String> {
        let mut names = Vec::new();
        entries.retain_mut(|entry| {
            if !self.provided.contains(&entry.value_at) {
                return true;
            }
            names.extend(secrets::is_name(&entry.name).then(|| entry.name.clone()));
            // Unless the placeholder is the whole value, the rest can still be checked.
            if entry.text.trim().parse::<usize>().is_err() {
                return true;
            }
            let ends_with = |endings: &[&str]| endings.iter().any(|it| entry.name.ends_with(it));
            if ends_with(&["sasl.jaas.config"]) {
                JAAS_PLACEHOLDER.clone_into(&mut entry.text);
            } else if ends_with(&[".url"]) {
                entry.text.insert_str(0, "file:");
            } else if ends_with(&["oidc_redirect_url", "oidc_issuer"]) {
                entry.text.insert_str(0, "https://");
            } else if ends_with(&["quorum.voters", "quorum.bootstrap.servers"]) {
                entry.text = format!("{FIRST_PLACEHOLDER}@controller:9093");
            } else {
                return (secrets::is_secret(&entry.name) && !ends_with(&["tier_backup_key"]))
                    || ends_with(&[
                        ".location",
                        ".issuer",
                        ".audience",
                        "_client_id",
                        "node.id",
                        "broker.id",
                    ]);
            }
            true
        });
        names
    }

    /// Returns an error for each secret that contains an unresolved reference, because that text is easy to
    /// guess.
    pub(crate) fn unresolved_secrets(&self, values: &Values) -> Vec<Problem> {
        let all = values.iter().chain(values.scoped().into_iter().map(|it| (it.name, it.given)));
        all.filter(|(name, given)| {
            secrets::is_secret(name) && self.unresolved.contains(&given.origin) && has_reference(&given.text)
        })
        .map(|(name, given)| Problem {
            origin: given.origin.clone(),
            message: format!(
                "`{name}` has a `${{...}}` that no provider resolves: declare the provider in `{PROVIDERS}`; \
                 a secret that really contains this text has to come from a provider too"
            ),
        })
        .collect()
    }

    /// Removes a provider's value from the error message that rejects it.
    pub(crate) fn hide_value(&self, problem: &mut Problem) {
        if !self.provided.contains(&problem.origin) {
            return;
        }
        let of_unit = || {
            let (name, _) = problem.message.strip_prefix('`')?.split_once("`: ")?;
            Unit::of(name).map(|_| name)
        };
        let of_type = problem.message.rsplit_once(" for configuration ").map(|(_, rest)| rest);
        if let Some(rest) = of_type.or_else(of_unit) {
            problem.message = format!("Invalid value from a provider for configuration {rest}");
        }
    }
}

/// Builds a provider, removing its settings from `entries`. `named_at` is where it is declared.
fn provider(name: &str, named_at: &Origin, entries: &mut Vec<Entry>) -> Result<Provider, Problem> {
    // Compare names in variable form, because variables preserve neither letter case nor dashes.
    let mut take = |what: &str| {
        let wanted = to_variable_form(&format!("{PROVIDERS}.{name}.{what}"));
        entries.extract_if(.., |entry| to_variable_form(&entry.name) == wanted).last()
    };
    let problem = |origin: &Origin, message: String| Problem { origin: origin.clone(), message };
    let missing = || problem(named_at, format!("`{PROVIDERS}.{name}.class` is missing"));
    let class = take("class").ok_or_else(missing)?;
    let simple = class.text.rsplit('.').next().unwrap_or_default().trim();
    let Some((_, kind)) = CLASSES.iter().find(|(known, _)| *known == simple) else {
        let known: Vec<_> = CLASSES.iter().map(|(class, _)| *class).collect();
        let message = format!(
            "plug-ins are not supported, and provider `{name}` is one; the built-in providers are {}",
            known.join(", ")
        );
        return Err(problem(&class.value_at, message));
    };
    if *kind == Kind::Environment {
        let parse = |it: Entry| JavaRegex::parse(&it.text).map_err(|why| problem(&it.value_at, why));
        let allowed_variables = take("param.allowlist.pattern").map(parse).transpose()?;
        return Ok(Provider { kind: *kind, allowed_paths: None, allowed_variables });
    }
    // Kafka: an empty list allows all paths. An empty element must not, although it is a prefix of every
    // path.
    let allowed = take("param.allowed.paths").filter(|entry| !entry.text.trim().is_empty());
    let paths = allowed.map(|entry| {
        entry.text.split(',').map(str::trim).filter(|path| !path.is_empty()).map(PathBuf::from).collect()
    });
    Ok(Provider { kind: *kind, allowed_paths: paths, allowed_variables: None })
}

impl Provider {
    fn value(&self, what: &str, external: &ExternalSources<'_>) -> Result<String, String> {
        if self.kind == Kind::Environment {
            if self.allowed_variables.as_ref().is_some_and(|it| !it.matches(what).unwrap_or(false)) {
                return Err("the variable does not match `allowlist.pattern`".to_owned());
            }
            let found = external.environment.iter().find(|(name, _)| name == what);
            return found
                .map(|(_, value)| value.clone())
                .ok_or_else(|| "there is no such variable".to_owned());
        }
        let (path, key) = what.rsplit_once(':').ok_or("expected a path and a key, separated by a colon")?;
        if self.kind == Kind::Directory {
            if key.contains('/') || key == ".." {
                return Err("the key must be a file name, not a path".to_owned());
            }
            let bytes = self.read(&Path::new(path).join(key), external)?;
            return security::text::decode(&bytes).map_err(|error| error.to_string());
        }
        let bytes = self.read(Path::new(path), external)?;
        let mut entries = security::client_properties::read(path, &bytes)?;
        entries.remove(key).ok_or_else(|| format!("the file has no `{key}`"))
    }

    /// Reads a file within the allowed paths. Paths are canonicalized first, so that a symbolic link cannot
    /// escape them.
    fn read(&self, path: &Path, external: &ExternalSources<'_>) -> Result<Vec<u8>, String> {
        let Some(allowed) = &self.allowed_paths else { return (external.read)(path) };
        let path = (external.resolve)(path).ok_or("the file does not exist, or is not accessible")?;
        if !allowed.iter().filter_map(|it| (external.resolve)(it)).any(|it| path.starts_with(it)) {
            return Err("the file is outside the allowed paths".to_owned());
        }
        (external.read)(&path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommandLine, Config, Sources};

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
            resolve: |path| match path.to_str()? {
                "/run/s/link" | "/run/s/../../etc/secrets" => Some("/etc/secrets".into()),
                "/var/run/s/dir" => Some("/run/s/dir".into()),
                _ => Some(path.to_owned()),
            },
        };
        Config::load(&sources).map_err(|error| error.to_string())
    }

    const HEAD: &str = "config.providers=env,file, dir\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
        config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
        config.providers.dir.param.allowed.paths=/run/s\n";

    #[test]
    fn references_are_resolved() {
        for (text, dirs) in [
            ("${env:DIR}", "/env"),
            ("${file:/etc/secrets:dir}/x", "/data/x"),
            ("${dir:/run/s:dir}", "/other"),
            ("${dir:/var/run/s:dir}", "/other"),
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
            "no provider is declared"
        );
    }

    #[test]
    fn only_variables_that_match_the_allowlist_are_provided() {
        let with = |pattern: &str| {
            load(&format!(
                "{HEAD}config.providers.env.param.allowlist.pattern={pattern}\nlog.dirs=${{env:DIR}}"
            ))
        };
        for pattern in [".*", r"D\\w+"] {
            assert_eq!(with(pattern).unwrap().log_dirs, [PathBuf::from("/env")]);
        }
        assert!(with("DI").unwrap_err().ends_with("does not match `allowlist.pattern`"));
        assert!(with("(").unwrap_err().starts_with("server.properties:6:"));
    }

    #[test]
    fn unresolvable_reference_is_an_error_without_secrets() {
        for (text, why) in [
            ("log.dirs=${env:X}", "server.properties:6:10: ${env:X}: there is no such variable"),
            (
                "log.dirs=${file:/etc/secrets:x}",
                "server.properties:6:10: ${file:/etc/secrets:x}: the file has no `x`",
            ),
            ("log.dirs=${file:/nowhere:x}", "server.properties:6:10: ${file:/nowhere:x}: No such file"),
            (
                "log.dirs=${dir:/etc:secrets}",
                "server.properties:6:10: ${dir:/etc:secrets}: the file is outside the allowed paths",
            ),
            (
                "log.dirs=${dir:/run/s:link}",
                "server.properties:6:10: ${dir:/run/s:link}: the file is outside the allowed paths",
            ),
            (
                "log.dirs=${dir:/run/s/../../etc:secrets}",
                "server.properties:6:10: ${dir:/run/s/../../etc:secrets}: the file is outside the \
                 allowed paths",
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
