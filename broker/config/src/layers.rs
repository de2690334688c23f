//! Collects settings from all sources and applies them in order of precedence.

use std::path::Path;

use security::java_options::JavaOptions;

use super::file::{self, Entry};
use super::kafka_file::Findings;
use super::keys::*;
use super::providers::{ExternalSources, Provided, Providers};
use super::restrictions::Restrictions;
use super::values::{self, Origin, Problem, SettingError, Values};
use super::variables::{self, VariableTarget};
use super::{
    CommandLine, ConfigError, Sources, bitnami, broker_settings, kafka_variables, listeners, roles, secrets,
    tiering,
};

/// The result of applying all layers.
#[derive(Default)]
pub(crate) struct Layers {
    pub values: Values,
    /// The values of each `[[core]]` table.
    pub cores: Vec<Values>,
    /// The unsupported settings in Apache Kafka's own file and variables.
    pub(crate) kafka_findings: Vec<Findings>,
    pub problems: Vec<Problem>,
    pub warnings: Vec<String>,
    /// In an offline configuration, the settings whose values would come from providers.
    pub unresolved: Vec<String>,
    pub provided: Provided,
    /// `MILLSTREAM_` variables that match no setting.
    unknown_variables: Vec<Entry>,
}

/// The defaults of a controller-only node.
const CONTROLLER_ONLY: [(&str, &str); 3] =
    [("tail_cache_bytes", "4194304"), ("registered_buffer_bytes", "4194304"), ("commit_log_bytes", "0")];

/// The settings from one source, not yet interpreted.
struct Source {
    kind: Kind,
    entries: Vec<Entry>,
}

enum Kind {
    /// An unknown name is an error.
    Strict,
    /// Written for Apache Kafka. Contains the source's label for messages.
    Kafka(String),
    Core(usize),
    /// Entries named after their variables, which can be resolved only once all listeners are known.
    ListenerVariables,
}

impl Layers {
    pub(crate) fn read(sources: &Sources<'_>) -> Result<Self, ConfigError> {
        let mut layers = Self::default();
        let external = ExternalSources {
            environment: &sources.environment,
            read: sources.read,
            resolve: sources.resolve,
            is_offline: sources.command_line.is_offline,
        };
        let mut all = layers.collect(sources, &external);
        let mut entries: Vec<_> = all.iter_mut().map(|source| &mut source.entries).collect();
        let mut providers = Providers::take(&mut entries, &mut layers.problems, &mut layers.warnings);
        for entry in entries.into_iter().flatten() {
            layers.problems.extend(providers.substitute(entry, &external).err());
        }
        let for_plugins = all.iter().flat_map(|it| &it.entries).filter(|it| tiering::is_for_plugin(&it.name));
        let for_plugins: Vec<_> = for_plugins.map(|it| it.value_at.clone()).collect();
        for mut source in all {
            if external.is_offline {
                layers.unresolved.extend(providers.skip_placeholders(&mut source.entries));
            }
            layers.apply(source);
        }
        layers.listeners_from_advertised();
        if kafka_variables::are_read(&sources.environment) {
            layers.add_bitnami_settings(&external);
        }
        layers.problems.extend(providers.unresolved_secrets(&layers.values));
        layers.check_tiering(&for_plugins);
        layers.check_default_directory(sources);
        layers.check_restrictions(&JavaOptions::new(&sources.environment, sources.read));
        if !layers.problems.is_empty() {
            layers.problems.iter_mut().for_each(|problem| providers.hide_value(problem));
            return Err(ConfigError(layers.problems));
        }
        layers.provided = providers.into_provided();
        if let Some(dirs) = layers.values.given(LOG_DIRS).filter(|it| matches!(it.origin, Origin::Default(_)))
        {
            layers.warnings.extend(kafka_variables::unused_volume(&external, &dirs.text));
        }
        layers.default_node_id();
        match roles::is_cluster_configuration(&layers.values) {
            true => layers.apply_cluster_defaults(),
            false => layers.apply_single_node_defaults(),
        }
        layers.default_broker_id();
        Ok(layers)
    }

    /// Returns the sources from lowest to highest precedence, except that listener variables come last.
    fn collect(&mut self, sources: &Sources<'_>, external: &ExternalSources<'_>) -> Vec<Source> {
        let strict = |entries| Source { kind: Kind::Strict, entries };
        let command_line = sources.command_line;
        let mut all = vec![strict(self.assignments("--default", &command_line.defaults, Origin::Default))];
        if command_line.dev {
            all.push(strict(dev()));
        }
        all.extend(self.file(sources));
        if kafka_variables::are_read(&sources.environment) {
            let entries = kafka_variables::entries(external, &mut self.problems);
            all.push(Source { kind: Kind::Kafka("KAFKA_ variables".to_owned()), entries });
        } else {
            self.warnings.extend(kafka_variables::not_read(&sources.environment));
        }
        let mut others = Vec::new();
        for (variable, text) in &sources.environment {
            let entry = |name: &str| Entry::at(Origin::Environment(variable.clone()), name, text.clone());
            match variables::meaning(variable) {
                Some(VariableTarget::Setting(name)) => all.push(strict(vec![entry(&name)])),
                Some(VariableTarget::Core(core, name)) => {
                    all.push(Source { kind: Kind::Core(core), entries: vec![entry(name)] });
                }
                Some(VariableTarget::Other) => others.push(entry(variable)),
                None => {}
            }
        }
        all.push(strict(flags(command_line)));
        let entries = self.assignments("--override", &command_line.overrides, Origin::CommandLine);
        all.push(Source { kind: Kind::Kafka("--override".to_owned()), entries });
        all.push(strict(self.assignments("--set", &command_line.settings, Origin::CommandLine)));
        all.push(Source { kind: Kind::ListenerVariables, entries: others });
        all
    }

    fn file(&mut self, sources: &Sources<'_>) -> Vec<Source> {
        let Some((path, bytes)) = sources.file else { return Vec::new() };
        let file = match file::read(path, bytes) {
            Ok(file) => file,
            Err(problems) => {
                self.problems.extend(problems);
                return Vec::new();
            }
        };
        if file.entries.is_empty() && file.cores.is_empty() {
            // A failed write may have taken the security settings with it.
            let origin = Origin::File { path: path.to_owned(), line: 1, column: 1 };
            self.problems
                .push(Problem { origin, message: "the file is empty: it has no settings".to_owned() });
        }
        if file.is_properties {
            self.warn_of_misread_directories(&file.entries, bytes);
            self.problems.extend(Findings::wrong_file(&file.entries));
            return vec![Source { kind: Kind::Kafka(path.to_owned()), entries: file.entries }];
        }
        let cores = (0..).zip(file.cores).map(|(core, entries)| Source { kind: Kind::Core(core), entries });
        std::iter::once(Source { kind: Kind::Strict, entries: file.entries }).chain(cores).collect()
    }

    /// Warns if Kafka would decode a directory name differently, because its data would then be in a
    /// directory that Millstream does not use.
    fn warn_of_misread_directories(&mut self, entries: &[Entry], bytes: &[u8]) {
        let directory_settings = ["log.dirs", "log.dir", "metadata.log.dir"];
        for entry in entries.iter().filter(|entry| directory_settings.contains(&&*entry.name)) {
            if let Some(theirs) = file::misread_by_kafka(entry, bytes) {
                self.warnings.push(format!(
                    "{}: `{}` is {}, but Apache Kafka reads {theirs}: if Kafka stored its data there, \
                     use that directory",
                    entry.value_at, entry.name, entry.text
                ));
            }
        }
    }

    /// Parses `KEY=VALUE` arguments. Messages identify an argument by its key, or by its position if it has
    /// none.
    fn assignments(&mut self, flag: &str, arguments: &[String], at: fn(String) -> Origin) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (position, argument) in (1..).zip(arguments) {
            let by_position = || at(format!("{flag} number {position}"));
            let Some((name, text)) = argument.split_once('=') else {
                self.problems.push(Problem { origin: by_position(), message: "not KEY=VALUE".to_owned() });
                continue;
            };
            let name = name.trim();
            let origin = if secrets::is_name(name) { at(format!("{flag} {name}")) } else { by_position() };
            entries.push(Entry::at(origin, name, text.to_owned()));
        }
        entries
    }

    fn apply(&mut self, Source { kind, mut entries }: Source) {
        entries.retain(|entry| self.hides_no_secret(entry));
        match kind {
            Kind::Strict => entries.into_iter().for_each(|entry| self.set(entry)),
            Kind::Kafka(label) => {
                let findings = Findings::of(label, entries, &mut self.values, &mut self.problems);
                self.kafka_findings.push(findings);
            }
            Kind::Core(core) => {
                self.cores.resize_with(self.cores.len().max(core + 1), Values::default);
                for entry in entries {
                    let given =
                        self.cores[core].set_for_core(&entry.name, &entry.text, entry.value_at.clone());
                    self.problems.extend(given.err().map(|error| problem(entry, error)));
                }
            }
            Kind::ListenerVariables => {
                let listeners = listeners::names(&self.values);
                for entry in entries {
                    match variables::listener_setting(&entry.name, &listeners) {
                        Some(name) => self.set(Entry { name, ..entry }),
                        None => self.unknown_variables.push(entry),
                    }
                }
            }
        }
    }

    fn set(&mut self, entry: Entry) {
        let given = self.values.set(&entry.name, &entry.text, entry.value_at.clone());
        self.problems.extend(given.err().map(|error| problem(entry, error)));
    }

    /// Rejects an entry whose value contains another setting's secret, which errors and DescribeConfigs would
    /// reveal.
    fn hides_no_secret(&mut self, entry: &Entry) -> bool {
        let is_known = values::names().any(|name| entry.name.ends_with(name));
        let found = secrets::found_in(&entry.text).filter(|_| is_known && !secrets::is_secret(&entry.name));
        let Some(message) = found else { return true };
        self.problems.push(Problem { origin: entry.value_at.clone(), message });
        false
    }

    fn listeners_from_advertised(&mut self) {
        let origin = self.values.given(ADVERTISED_LISTENERS).map(|given| given.origin.clone());
        if let Some(origin @ Origin::KafkaVariable(_)) = origin
            && self.values.given(LISTENERS).is_none()
        {
            let advertised = self.values.get(ADVERTISED_LISTENERS);
            self.set(Entry::at(origin, LISTENERS.name, kafka_variables::listeners_for(&advertised)));
        }
    }

    fn add_bitnami_settings(&mut self, external: &ExternalSources<'_>) {
        let additions = bitnami::Additions::to(&self.values, &self.cores, external);
        additions.entries.into_iter().for_each(|entry| self.set(entry));
        self.problems.extend(additions.problems);
        self.warnings.extend(additions.warnings);
    }

    /// Kafka loads the plug-ins only for tiered storage, so without it their settings may have any value.
    fn check_tiering(&mut self, for_plugins: &[Origin]) {
        if self.values.get(REMOTE_LOG_STORAGE_SYSTEM_ENABLE) {
            let check = |it: &Entry| tiering::unsupported(&variables::dotted(&it.name), &it.name_at);
            return self.problems.extend(self.unknown_variables.iter().filter_map(check));
        }
        for Problem { origin, .. } in self.problems.extract_if(.., |it| for_plugins.contains(&it.origin)) {
            self.warnings.push(format!("{origin}: the value is invalid, and unused without tiered storage"));
        }
    }

    fn check_restrictions(&mut self, java: &JavaOptions) {
        // A listener that failed to parse would make all of its settings look misplaced.
        let is_complete = self.problems.is_empty();
        let restrictions = Restrictions::new(&self.values, &self.cores);
        for findings in &self.kafka_findings {
            self.problems.extend(findings.startup_errors(&self.values, &restrictions));
        }
        for Entry { name, text, name_at, .. } in &self.unknown_variables {
            let dotted = variables::dotted(name);
            let typo = restrictions.misspelt(&dotted, text, name_at);
            self.problems.extend(typo.or_else(|| restrictions.misspelt_protection(&dotted, name_at)));
            // Otherwise not an error, because Kubernetes sets variables that start with a service's name.
            self.warnings.push(format!("{name} does not match any setting and is ignored"));
        }
        if is_complete {
            restrictions.check(&mut self.problems, &mut self.warnings);
            self.problems.extend(restrictions.revocation(java));
        }
    }

    /// Finds data on the image's volume although a later layer specifies other directories. A new cluster is
    /// not started beside it, unless that is requested.
    fn check_default_directory(&mut self, sources: &Sources<'_>) {
        let defaults = sources.command_line.defaults.iter();
        let Some(dir) = defaults.filter_map(|it| it.strip_prefix("log.dirs=")).next_back().map(Path::new)
        else {
            return;
        };
        let in_use = self.values.get(LOG_DIRS).unwrap_or_else(|| self.values.get(LOG_DIR));
        let is_formatted = |dir: &Path| (sources.read)(&dir.join(storage::format::META_PROPERTIES)).is_ok();
        if in_use.iter().any(|it| Path::new(it) == dir) || !is_formatted(dir) {
            return;
        }
        let finding = format!(
            "{} holds a broker's data, which is not used: `log.dirs` is {}",
            dir.display(),
            in_use.join(",")
        );
        if in_use.iter().any(|it| is_formatted(Path::new(it))) || sources.command_line.auto_format.is_some() {
            return self.warnings.push(finding);
        }
        let message = format!("{finding}. To start without that data, set MILLSTREAM_AUTO_FORMAT=true");
        self.problems.push(self.values.problem(
            if self.values.get(LOG_DIRS).is_some() { LOG_DIRS.name } else { LOG_DIR.name },
            message,
        ));
    }

    /// Sets `node.id` from the older `broker.id`, unless it is set.
    fn default_node_id(&mut self) {
        let broker_id = self.values.get(BROKER_ID);
        if broker_id >= 0 {
            self.values.set_if_absent(NODE_ID, &broker_id.to_string());
        }
    }

    /// Applies the standalone defaults for settings that Kafka requires or sets too high for one node.
    fn apply_single_node_defaults(&mut self) {
        for (name, text) in broker_settings::SINGLE_NODE {
            self.values.set_if_absent(name, text);
        }
    }

    /// Applies the defaults of a controller in a cluster. One without a broker holds no partitions, so it
    /// needs one core and little memory.
    fn apply_cluster_defaults(&mut self) {
        self.values.set_if_absent(PROCESS_ROLES, "broker,controller");
        if self.values.has_role("controller") {
            self.values.set_if_absent(CONTROLLER_LISTENER_NAMES, "CONTROLLER");
        }
        if self.values.has_role("broker") {
            return;
        }
        for (name, text) in CONTROLLER_ONLY {
            self.values.set_if_absent(name, text);
        }
        if self.cores.is_empty() {
            self.values.set_if_absent(CORES, "1");
        }
    }

    fn default_broker_id(&mut self) {
        let node_id = self.values.given(NODE_ID).map(|given| given.text.clone());
        if let Some(node_id) = node_id {
            self.values.set_if_absent(BROKER_ID, &node_id);
        }
    }
}

/// The settings of `--dev`.
fn dev() -> Vec<Entry> {
    [
        ("log.dir", "millstream-data"),
        ("listeners", "PLAINTEXT://127.0.0.1:9092"),
        ("schema_registry", "true"),
        ("pinning", "off"),
        ("console", "true"),
        ("console_writes", "true"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
    ]
    .map(|(name, text)| Entry::at(Origin::Dev, name, text.to_owned()))
    .into()
}

fn flags(command_line: &CommandLine) -> Vec<Entry> {
    let flags = [
        ("--data-dir", "log.dirs", command_line.data_dir.as_ref().map(|dir| dir.to_string_lossy().into())),
        ("--listen", "listeners", command_line.listen.as_deref().map(listeners::from_address)),
        ("--http", "http_listen", command_line.http.clone()),
        ("--shards", "cores", command_line.shards.map(|shards| shards.to_string())),
    ];
    let entry = |(flag, name, text): (&str, &str, Option<String>)| {
        Some(Entry::at(Origin::CommandLine(flag.to_owned()), name, text?))
    };
    flags.into_iter().filter_map(entry).collect()
}

/// Locates an error at the name if the name is unknown, and at the value if the value is invalid.
fn problem(entry: Entry, error: SettingError) -> Problem {
    match error {
        SettingError::Name(_) if !secrets::is_name(&entry.name) => {
            let hint = values::did_you_mean(&entry.name.to_lowercase(), values::names());
            let message = format!("unknown setting (not shown, as it may be part of a secret){hint}");
            Problem { origin: entry.name_at, message }
        }
        SettingError::Name(message) | SettingError::NotYet(message) => {
            Problem { origin: entry.name_at, message }
        }
        SettingError::Value(message) => Problem { origin: entry.value_at, message },
    }
}

#[cfg(test)]
mod tests;
