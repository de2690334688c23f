//! `millstream config get`.

use client::admin::Setting;
use serde::Serialize;

use super::{ResourceSelector, connect};
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream config get topic orders
  millstream config get topic orders retention.ms cleanup.policy
  millstream config get group billing --all
  millstream config get broker all --json | jq '.settings[] | {name, value}'")]
pub struct Arguments {
    #[command(flatten)]
    selector: ResourceSelector,
    /// Show only these settings, even if they have their default values
    #[arg(value_name = "SETTING")]
    names: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Include settings that have their default values
    #[arg(long)]
    all: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    settings: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    /// Null if the setting has no value or is sensitive.
    value: Option<&'a str>,
    source: &'static str,
    sensitive: bool,
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let selector = &arguments.selector;
    let resource = selector.resource()?;
    let mut client = connect(&arguments.brokers, &resource)?;
    let described = client.describe_configs(&resource, &arguments.names);
    let settings = described.map_err(|error| selector.failed(error))?;
    if let Some(unknown) = arguments.names.iter().find(|name| settings.iter().all(|it| it.name != **name)) {
        let text = format!("{selector} has no setting {unknown}");
        let hint = "list the valid settings with `millstream config get` and --all";
        return Err(Failure::failed(text).hint(hint));
    }
    let is_shown = |setting: &&Setting| arguments.all || !arguments.names.is_empty() || !setting.is_default();
    let shown: Vec<&Setting> = settings.iter().filter(is_shown).collect();
    let mut output = Output::stdout();
    if arguments.json {
        let settings = shown.into_iter().map(row).collect();
        output.json(&Listing { version: JSON_VERSION, settings })?;
        return output.flush();
    }
    if shown.is_empty() {
        output.line("Every setting has its default.")?;
        return output.flush();
    }
    let mut table = Table::new(&["CONFIG", "VALUE", "SET BY"]);
    for setting in shown {
        table.row(vec![
            setting.name.clone(),
            setting.shown_value().to_owned(),
            setting.source_name().to_owned(),
        ]);
    }
    output.table(&table)?;
    output.flush()
}

fn row(setting: &Setting) -> Row<'_> {
    Row {
        name: &setting.name,
        value: setting.value.as_deref(),
        source: setting.source_name(),
        sensitive: setting.is_sensitive,
    }
}
