//! `millstream config explain`: what a setting means, which value it has, and where that value was set.

use std::path::{Path, PathBuf};

use cli::config::describe::BrokerSelector;
use cli::failure::Failure;
use cli::output::Output;
use client::admin::{Resource, ResourceKind};
use config::definition::{self, Definition, Scope};
use config::describe::{self, origins};
use config::{CommandLine, CoreCountSource, secrets};

use crate::process::command::load_config;

mod explanation;
mod snapshot;

use explanation::Explanation;
use snapshot::Snapshot;

#[derive(clap::Args)]
#[command(after_help = "\
The values are those of a running broker, or with --config those that a file and the MILLSTREAM_ variables \
would give a broker. If no broker can be reached, the setting is still explained, and the exit code is 4. \
Secrets are never shown.

Examples:
  millstream config explain tail_cache_bytes
  millstream config explain retention.ms --topic orders
  millstream config explain spin_us --config /etc/millstream/broker.toml
  millstream config explain num.io.threads --no-values
  millstream config explain core.1.cpu --broker 2 --json")]
pub(crate) struct Arguments {
    /// A setting of a broker, a core, a listener, a topic or a group
    key: String,
    /// Show the value for this topic
    #[arg(short, long, value_name = "NAME", conflicts_with = "group")]
    topic: Option<String>,
    /// Show the value for this consumer, share or streams group
    #[arg(short, long, value_name = "NAME")]
    group: Option<String>,
    /// Read the values from this configuration file instead of a running broker
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "group", "broker", "bootstrap"])]
    config: Option<PathBuf>,
    /// Only explain the setting, without connecting to a broker
    #[arg(long, conflicts_with_all = ["topic", "group", "broker", "config"])]
    no_values: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    selector: BrokerSelector,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let definition = arguments.definition()?;
    let mut explanation = Explanation::of(&definition);
    let read = match &arguments.config {
        _ if arguments.no_values => Ok(()),
        Some(file) => add_file(&mut explanation, &definition, file),
        None => add_broker(&mut explanation, &definition, arguments),
    };
    let mut output = Output::report();
    if arguments.json {
        output.json(&explanation)?;
    } else {
        explanation.print(&mut output)?;
    }
    output.flush()?;
    read
}

impl Arguments {
    fn definition(&self) -> Result<Definition, Failure> {
        // A pasted assignment may hold a secret, which no message must repeat.
        let key = self.key.split('=').next().unwrap_or_default().trim();
        let found = Definition::find(key).ok_or_else(|| unknown(key))?;
        let (narrowed, owner) = match (&self.topic, &self.group) {
            (Some(_), _) => (Definition::of_topic(found.topic_setting().unwrap_or(key)), "topics"),
            (_, Some(_)) => (Definition::of_group(key), "groups"),
            (None, None) => return Ok(found),
        };
        narrowed.ok_or_else(|| {
            let hint = format!("run `millstream config explain {key}` without --topic and --group");
            Failure::usage(format!("`{key}` is not a setting of {owner}")).hint(hint)
        })
    }

    fn resource(&self) -> Option<Resource> {
        let of = |kind, name: &Option<String>| name.clone().map(|name| Resource { kind, name });
        of(ResourceKind::Topic, &self.topic).or_else(|| of(ResourceKind::Group, &self.group))
    }
}

fn unknown(key: &str) -> Failure {
    if let Some(notice) = definition::removal_notice(key) {
        return Failure::failed(format!("`{key}` is a setting of older Kafka versions: {notice}"));
    }
    let similar = definition::suggestions(key);
    let failure = match secrets::is_name(key) || !similar.is_empty() {
        true => Failure::failed(format!("`{key}` is not a setting of brokers, cores, topics or groups")),
        false => Failure::failed("KEY is not the name of a setting"),
    };
    match similar.as_slice() {
        [] => failure.hint("list a broker's settings with `millstream config get broker ID --all`"),
        names => failure.hint(format!("did you mean `{}`?", names.join("`, `"))),
    }
}

fn add_file(explanation: &mut Explanation, definition: &Definition, file: &Path) -> Result<(), Failure> {
    let command_line = CommandLine { is_offline: true, ..CommandLine::default() };
    let config = load_config(Some(file), &command_line).map_err(Failure::failed)?;
    explanation.file = Some(file.display().to_string());
    let names = definition.broker_names();
    if let Some(name) = config.unresolved.iter().find(|it| names.contains(&it.to_lowercase())) {
        explanation.notes.push(format!("`{name}` comes from a provider, which only a starting broker reads"));
        return Ok(());
    }
    let is_per_core = matches!(definition.scope, Scope::Core | Scope::BrokerAndCore);
    if is_per_core && config.core_count_source == CoreCountSource::Cpus {
        explanation.notes.push("the file sets no number of cores, so this machine's is used".to_owned());
    }
    if definition.setting.name == "memory_bytes" && config.configured_memory_bytes().is_none() {
        explanation
            .notes
            .push(format!("on this machine it would be {} MiB", config.memory.limit_bytes >> 20));
    }
    let snapshot =
        Snapshot { broker: describe::offline(&config), origins: origins::describe(&config), resource: None };
    explanation.add_values(definition, &snapshot)
}

fn add_broker(
    explanation: &mut Explanation,
    definition: &Definition,
    arguments: &Arguments,
) -> Result<(), Failure> {
    let mut broker = arguments.selector.connect()?;
    let mut snapshot = Snapshot::default();
    if let Some(resource) = arguments.resource() {
        snapshot.resource = broker.settings(&resource, vec![definition.key.clone()])?.pop();
        (explanation.topic, explanation.group) = (arguments.topic.clone(), arguments.group.clone());
    }
    match broker.own_settings(Vec::new()) {
        Ok(settings) => snapshot.broker = settings,
        // The owner of a topic need not be allowed to describe the broker.
        Err(error) if snapshot.resource.is_some() => explanation.notes.push(error.to_string()),
        Err(error) => return Err(error.into()),
    }
    let keys = snapshot.origin_keys();
    if !keys.is_empty() {
        snapshot.origins = broker.own_settings(keys)?;
    }
    explanation.broker = Some(broker.id);
    explanation.add_values(definition, &snapshot)
}
