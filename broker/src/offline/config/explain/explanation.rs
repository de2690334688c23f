//! The output of `config explain`, as JSON and as text.

use cli::failure::Failure;
use cli::output::{JSON_VERSION, Output, Table};
use config::definition::{Definition, Scope};
use config::presentation::{humanized, valid_values};
use serde::Serialize;

use super::snapshot::{Assignment, Current, Snapshot};

#[derive(Serialize)]
pub(super) struct Explanation {
    version: u32,
    name: String,
    description: &'static str,
    /// What has a value of its own.
    scope: &'static str,
    #[serde(rename = "type")]
    kind: &'static str,
    valid_values: Option<String>,
    default: Option<&'static str>,
    /// `supported`, `ignored` or `refused`.
    support: &'static str,
    support_reason: Option<String>,
    /// Whether a change takes effect without a restart.
    live: bool,
    how_to_change: Option<String>,
    /// Where the values come from, and what they apply to.
    pub(super) broker: Option<i32>,
    pub(super) file: Option<String>,
    pub(super) topic: Option<String>,
    pub(super) group: Option<String>,
    /// Null if it is unknown, or if only cores have values.
    current: Option<Current>,
    cores: Vec<Current>,
    /// A synonym that applies instead of `current`.
    superseded_by: Option<Assignment>,
    pub(super) notes: Vec<String>,
    /// The name without a prefix, which determines the unit.
    #[serde(skip)]
    plain_name: &'static str,
}

const LABEL_WIDTH: usize = 10;

impl Explanation {
    pub(super) fn of(definition: &Definition) -> Self {
        let (setting, (support, support_reason)) = (&definition.setting, definition.support());
        Self {
            version: JSON_VERSION,
            name: definition.key.clone(),
            description: setting.doc,
            scope: match definition.scope {
                Scope::Broker => "broker",
                Scope::BrokerAndCore => "broker and core",
                Scope::Core => "core",
                Scope::Listener => "listener",
                Scope::Topic => "topic",
                Scope::Group => "group",
            },
            kind: setting.kind.name(),
            valid_values: Some(valid_values(setting)).filter(|it| !it.is_empty()),
            default: setting.default_text(),
            support,
            how_to_change: support_reason.is_none().then(|| how_to_change(definition)),
            support_reason,
            live: definition.live_command().is_some(),
            broker: None,
            file: None,
            topic: None,
            group: None,
            current: None,
            cores: Vec::new(),
            superseded_by: None,
            notes: related_settings(definition),
            plain_name: setting.name,
        }
    }

    pub(super) fn add_values(&mut self, definition: &Definition, snapshot: &Snapshot) -> Result<(), Failure> {
        (self.current, self.cores) = (snapshot.current(definition), snapshot.of_cores(definition));
        self.superseded_by = snapshot.superseding(definition);
        if self.current.is_none() && self.cores.is_empty() {
            if let Some(core) = definition.core {
                return Err(Failure::failed(format!("the broker has no core {core}")));
            }
            self.notes.push("the broker reports no value for this setting".to_owned());
        }
        Ok(())
    }

    pub(super) fn print(&self, output: &mut Output<'_>) -> Result<(), Failure> {
        output.message(&self.name)?;
        output.message(&format!("  {}", self.description))?;
        output.line("")?;
        for (label, text) in self.facts() {
            output.message(&format!("{label:LABEL_WIDTH$}{text}"))?;
        }
        let mut table = Table::new(&["WHERE", "VALUE", "SOURCE"]);
        for current in self.current.iter().chain(&self.cores) {
            table.row(vec![self.owner(current), self.value(current), self.source(current)]);
        }
        // The cores repeat the broker's sources, so theirs are not listed.
        let overridden = self.current.iter().flat_map(|it| it.sources.iter().skip(1));
        let overridden = overridden.filter(|it| it.source != "default").map(|it| ("(overridden)", it));
        for (label, other) in overridden.chain(self.superseded_by.iter().map(|it| ("(applies instead)", it)))
        {
            let value = other.value.as_deref().map_or_else(hidden, |it| shown(&other.name, it));
            table.row(vec![label.to_owned(), value, self.place(other)]);
        }
        if self.current.is_none() && self.cores.is_empty() {
            return Ok(());
        }
        output.line("")?;
        output.table(&table)
    }

    fn facts(&self) -> Vec<(&'static str, String)> {
        let valid = self.valid_values.as_ref().map(|it| format!(", {it}")).unwrap_or_default();
        let reason = self.support_reason.as_ref().map(|it| format!(". {it}")).unwrap_or_default();
        let mut facts = vec![
            ("Scope", self.scope.to_owned()),
            ("Type", format!("{}{valid}", self.kind)),
            ("Default", self.default.map_or_else(none, |it| shown(self.plain_name, it))),
            ("Support", format!("{}{reason}", self.support)),
        ];
        let when = if self.live { "live" } else { "with a restart" };
        facts.extend(self.how_to_change.as_ref().map(|how| ("Changes", format!("{when}: {how}"))));
        facts.extend(self.notes.iter().map(|note| ("Note", note.clone())));
        facts
    }

    fn owner(&self, current: &Current) -> String {
        match (current.core, &self.topic, &self.group, self.broker) {
            (Some(core), ..) => format!("core {core}"),
            (_, Some(topic), ..) => format!("topic {topic}"),
            (_, _, Some(group), _) => format!("group {group}"),
            (.., Some(broker)) => format!("broker {broker}"),
            _ => "broker".to_owned(),
        }
    }

    fn value(&self, current: &Current) -> String {
        match &current.value {
            Some(value) => shown(self.plain_name, value),
            None if current.hidden => hidden(),
            None => none(),
        }
    }

    /// Also shows the configured value if the broker has resolved it to another, as with `auto`.
    fn source(&self, current: &Current) -> String {
        let Some(nearest) = current.sources.first() else { return "default".to_owned() };
        match &nearest.value {
            Some(value) if !self.is_own_name(nearest) => format!("{}={value}", self.place(nearest)),
            Some(value) if current.value.as_ref() != Some(value) => {
                format!("{}, configured as {value}", self.place(nearest))
            }
            _ => self.place(nearest),
        }
    }

    fn place(&self, assignment: &Assignment) -> String {
        let location = assignment.location.as_ref().map(|it| format!(" {it}")).unwrap_or_default();
        let name =
            if self.is_own_name(assignment) { String::new() } else { format!(", as {}", assignment.name) };
        format!("{}{location}{name}", assignment.source)
    }

    fn is_own_name(&self, assignment: &Assignment) -> bool {
        let name = assignment.name.as_str();
        name.eq_ignore_ascii_case(&self.name) || name.starts_with("core.") || self.name.starts_with("core.")
    }
}

fn how_to_change(definition: &Definition) -> String {
    let place = match definition.scope {
        Scope::Core => "set it in a core's [[core]] table of the configuration file",
        Scope::BrokerAndCore => "set it at the top of the configuration file, or in a core's [[core]] table",
        _ => "set it in the configuration file",
    };
    definition.live_command().unwrap_or_else(|| place.to_owned())
}

fn related_settings(definition: &Definition) -> Vec<String> {
    let names = definition.broker_names();
    let list = format!("`{}`", names.join("`, `"));
    let mut notes = Vec::new();
    match definition.scope {
        Scope::Topic | Scope::Group if !names.is_empty() => {
            notes.push(format!("unless it is set, it inherits the broker's {list}"));
        }
        Scope::Broker if names.len() > 1 => notes.push(format!("the first one that is set applies: {list}")),
        _ => {}
    }
    notes.extend(definition.topic_setting().map(|it| format!("a topic overrides it with `{it}`")));
    if definition.setting.name == "partitions" {
        notes.push("`millstream partition move` moves a partition at once, until a restart".to_owned());
    }
    notes
}

fn shown(name: &str, value: &str) -> String {
    match humanized(name, value) {
        _ if value.is_empty() => "(empty)".to_owned(),
        Some(humanized) => format!("{value} ({humanized})"),
        None => value.to_owned(),
    }
}

fn hidden() -> String {
    "(hidden)".to_owned()
}

fn none() -> String {
    "(none)".to_owned()
}
