//! Where settings come from, and which of those places wins.

use super::values::{self, Origin, Problem, Values, Wrong};
use super::{
    CommandLine, ConfigError, REPLICAS, Sources, broker_settings, file, kafka_file, listeners, providers,
};

const VARIABLES: &str = "MILLSTREAM_";
/// Variables that are read elsewhere.
const OTHER_VARIABLES: &[&str] = &["MILLSTREAM_LOG", "MILLSTREAM_CONFIG", "MILLSTREAM_BOOTSTRAP"];

/// The layers, one after the other.
#[derive(Default)]
pub(super) struct Layers {
    pub(super) values: Values,
    /// What each `[[core]]` says.
    pub(super) cores: Vec<Values>,
    /// In Apache Kafka's own file.
    pub(super) kafkas: kafka_file::Findings,
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<String>,
}

impl Layers {
    pub(super) fn read(sources: &Sources<'_>) -> Result<Self, ConfigError> {
        let mut layers = Self::default();
        if sources.command_line.dev {
            layers.dev();
        }
        layers.file(sources);
        layers.environment(&sources.environment);
        layers.command_line(sources.command_line);
        layers.problems.extend(layers.kafkas.refusals(&layers.values));
        if !layers.problems.is_empty() {
            return Err(ConfigError(layers.problems));
        }
        layers.number();
        match layers.is_member() {
            true => layers.number_of_old(),
            false => layers.single_node(),
        }
        Ok(layers)
    }

    fn give(&mut self, name: &str, text: &str, at: Origin) {
        if let Err(wrong) = self.values.give(name, text, at.clone()) {
            self.problems.push(Problem { origin: at, message: wrong.message() });
        }
    }

    /// A broker to try things on.
    fn dev(&mut self) {
        let preset =
            [("log.dir", "millstream-data"), ("listeners", "PLAINTEXT://127.0.0.1:9092"), ("pinning", "off")];
        for (name, text) in preset {
            self.give(name, text, Origin::Dev);
        }
    }

    fn file(&mut self, sources: &Sources<'_>) {
        let Some((path, bytes)) = sources.file else { return };
        let mut file = match file::read(path, bytes) {
            Ok(file) => file,
            Err(problems) => return self.problems.extend(problems),
        };
        let elsewhere = providers::Elsewhere { environment: &sources.environment, read: sources.read };
        self.problems.extend(providers::fill_in(&mut file.entries, &elsewhere));
        if file.is_kafkas {
            self.warn_of_folders(&file.entries, bytes);
            let (findings, problems) = kafka_file::Findings::of(path, file.entries, &mut self.values);
            self.kafkas = findings;
            return self.problems.extend(problems);
        }
        for entry in file.entries {
            self.file_entry(entry, Values::give, None);
        }
        for entries in file.cores {
            let core = self.cores.len();
            self.cores.push(Values::default());
            for entry in entries {
                self.file_entry(entry, Values::give_core, Some(core));
            }
        }
    }

    /// Data could lie where nobody looks for them.
    fn warn_of_folders(&mut self, entries: &[file::Entry], bytes: &[u8]) {
        let folders = ["log.dirs", "log.dir", "metadata.log.dir"];
        for entry in entries.iter().filter(|entry| folders.contains(&&*entry.name)) {
            if let Some(theirs) = file::misread_by_kafka(entry, bytes) {
                self.warnings.push(format!(
                    "{}: `{}` is {}, but Apache Kafka reads {theirs}: if it wrote there, name that folder",
                    entry.value_at, entry.name, entry.text
                ));
            }
        }
    }

    /// An unknown name is told where the name is, a bad value where the value is.
    fn file_entry(
        &mut self,
        entry: file::Entry,
        give: fn(&mut Values, &str, &str, Origin) -> Result<(), Wrong>,
        core: Option<usize>,
    ) {
        let into = match core {
            Some(core) => &mut self.cores[core],
            None => &mut self.values,
        };
        let given = give(into, &entry.name, &entry.text, entry.value_at.clone());
        self.problems.extend(given.err().map(|wrong| match wrong {
            Wrong::Name(message) | Wrong::NotYet(message) => Problem { origin: entry.name_at, message },
            Wrong::Value(message) => Problem { origin: entry.value_at, message },
        }));
    }

    fn environment(&mut self, environment: &[(String, String)]) {
        let ours = environment.iter().filter(|(variable, _)| variable.starts_with(VARIABLES));
        for (variable, text) in ours.filter(|(variable, _)| !OTHER_VARIABLES.contains(&variable.as_str())) {
            match values::setting_of_variable(variable) {
                Some(name) => self.give(name, text, Origin::Environment(variable.clone())),
                // Not an error: Kubernetes puts variables there that begin with a service's name.
                None => self.warnings.push(format!("{variable} is not a setting's variable")),
            }
        }
    }

    fn command_line(&mut self, command_line: &CommandLine) {
        let argument = |text: &str| Origin::CommandLine(text.to_owned());
        if let Some(dir) = &command_line.data_dir {
            self.give("log.dirs", &dir.to_string_lossy(), argument("--data-dir"));
        }
        if let Some(address) = &command_line.listen {
            self.give("listeners", &listeners::from_address(address), argument("--listen"));
        }
        if let Some(address) = &command_line.http {
            self.give("http_listen", address, argument("--http"));
        }
        if let Some(shards) = command_line.shards {
            self.give("cores", &shards.to_string(), argument("--shards"));
        }
        for setting in &command_line.settings {
            let origin = argument(&format!("--set {}", values::without_secret(setting)));
            match setting.split_once('=') {
                Some((name, text)) => self.give(name.trim(), text, origin),
                None => self.problems.push(Problem { origin, message: "not KEY=VALUE".to_owned() }),
            }
        }
    }

    /// The controllers are other nodes.
    fn is_member(&self) -> bool {
        self.values.given("process.roles").is_some()
            && self.values.list("process.roles").is_some_and(|roles| roles == ["broker"])
    }

    /// The old name of the node's number counts where the new one is not said.
    fn number(&mut self) {
        let broker_id = self.values.int("broker.id");
        if broker_id >= 0 {
            self.values.give_unless_given("node.id", &broker_id.to_string());
        }
    }

    /// What Kafka demands or sets too high for a cluster of one.
    fn single_node(&mut self) {
        for (name, text) in broker_settings::SINGLE_NODE {
            self.values.give_unless_given(name, text);
        }
        for name in broker_settings::REPLICATION_FACTORS {
            let factor = self.values.int(name);
            if factor > i32::from(REPLICAS) {
                self.warnings
                    .push(format!("`{name}` is {factor}, but this node is alone: topics get one replica"));
            }
        }
        self.number_of_old();
    }

    fn number_of_old(&mut self) {
        let node_id = self.values.given("node.id").map(|given| given.text.clone());
        if let Some(node_id) = node_id {
            self.values.give_unless_given("broker.id", &node_id);
        }
    }
}
