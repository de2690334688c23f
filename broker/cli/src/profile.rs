//! `millstream profile`: manages named sets of bootstrap addresses and credentials.

use std::collections::BTreeMap;

use client::settings::ClientSettings;
use serde::Serialize;

use crate::brokers::ClientFlags;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::profile_store::ProfileStore;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Save addresses and client settings under a name; it becomes the current profile if there is none
    #[command(after_help = "The profile holds a copy of the settings, and the absolute paths of keys and \
stores. To change it, create it again with --force.

Examples:
  millstream profile create local --bootstrap localhost:9092
  millstream profile create prod --bootstrap kafka.example.org:9093 --command-config admin.properties")]
    Create {
        /// The profile's name
        name: String,
        /// Replace a profile of that name
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        flags: ClientFlags,
    },
    /// List the profiles
    #[command(visible_alias = "ls")]
    #[command(after_help = "Examples:
  millstream profile list
  millstream profile list --json | jq -r '.profiles[].name'")]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a profile's settings, without its secrets
    #[command(after_help = "Examples:
  millstream profile show
  millstream profile show prod --json")]
    Show {
        /// The profile; defaults to the current one
        name: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Select the profile for commands that are given no address
    #[command(after_help = "Examples:
  millstream profile use prod
  millstream profile use --none")]
    Use {
        /// The profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile
    #[command(after_help = "Examples:
  millstream profile delete prod")]
    Delete {
        /// The profile
        name: String,
    },
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    profiles: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    current: bool,
    bootstrap: String,
    security_protocol: String,
}

#[derive(Serialize)]
struct Description {
    version: u32,
    name: String,
    current: bool,
    /// Secrets are null.
    settings: BTreeMap<String, Option<String>>,
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let store = ProfileStore::of_user().map_err(Failure::failed)?;
    let mut output = Output::stdout();
    let result = match &arguments.command {
        Command::Create { name, force, flags } => create(&store, name, *force, flags, &mut output),
        Command::List { json } => list(&store, *json, &mut output),
        Command::Show { name, json } => show(&store, name.clone(), *json, &mut output),
        Command::Use { name, .. } => select(&store, name.as_deref(), &mut output),
        Command::Delete { name } => delete(&store, name, &mut output),
    };
    output.flush()?;
    result
}

fn create(
    store: &ProfileStore,
    name: &str,
    force: bool,
    flags: &ClientFlags,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let path = store.path_of(name).map_err(Failure::usage)?;
    if path.exists() && !force {
        return Err(Failure::failed(format!("profile {name} already exists")).hint("replace it with --force"));
    }
    let mut layers = flags.layers(None, None)?;
    let directory = std::env::current_dir()
        .map_err(|error| Failure::failed(format!("cannot read the working directory: {error}")))?;
    layers.properties.make_paths_absolute(&directory);
    layers.resolve(ClientSettings::check)?;
    store.write(name, &layers.properties).map_err(Failure::failed)?;
    output.line(&format!("saved profile {name} in {}", path.display()))?;
    match store.current().map_err(Failure::failed)? {
        None => select(store, Some(name), output),
        Some(current) => output.line(&format!("the current profile is {}", current.escape_debug())),
    }
}

fn list(store: &ProfileStore, json: bool, output: &mut Output<'_>) -> Result<(), Failure> {
    let current = store.current().map_err(Failure::failed)?;
    let (mut profiles, mut problems) = (Vec::new(), Vec::new());
    for name in store.names().map_err(Failure::failed)? {
        match store.read(&name) {
            Ok(properties) => profiles.push(Row {
                current: current.as_ref() == Some(&name),
                name,
                bootstrap: properties.bootstrap().unwrap_or_default().to_owned(),
                security_protocol: properties.get("security.protocol").unwrap_or("PLAINTEXT").to_owned(),
            }),
            Err(why) => problems.push(why),
        }
    }
    if json {
        output.json(&Listing { version: JSON_VERSION, profiles })?;
    } else {
        let mut table = Table::new(&["PROFILE", "CURRENT", "BOOTSTRAP", "PROTOCOL"]);
        for row in profiles {
            let current = if row.current { "yes" } else { "no" };
            table.row(vec![row.name, current.to_owned(), row.bootstrap, row.security_protocol]);
        }
        output.table(&table)?;
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::failed(problems.join("; "))) }
}

fn show(
    store: &ProfileStore,
    name: Option<String>,
    json: bool,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let current = store.current().map_err(Failure::failed)?;
    let name = name.or_else(|| current.clone()).ok_or_else(|| {
        Failure::failed("there is no current profile").hint("name one of those in `millstream profile list`")
    })?;
    let settings = store.read(&name).map_err(|why| failed(&name, &why))?.redacted();
    if json {
        let current = current.as_ref() == Some(&name);
        return output.json(&Description { version: JSON_VERSION, name, current, settings });
    }
    let mut table = Table::new(&["SETTING", "VALUE"]);
    for (setting, value) in settings {
        table.row(vec![setting, value.unwrap_or_else(|| "[hidden]".to_owned())]);
    }
    output.table(&table)
}

fn select(store: &ProfileStore, name: Option<&str>, output: &mut Output<'_>) -> Result<(), Failure> {
    if let Some(name) = name {
        store.read(name).map_err(|why| failed(name, &why))?;
    }
    store.set_current(name).map_err(Failure::failed)?;
    match name {
        Some(name) => output.line(&format!("the current profile is now {name}")),
        None => output.line("there is now no current profile"),
    }
}

fn delete(store: &ProfileStore, name: &str, output: &mut Output<'_>) -> Result<(), Failure> {
    store.delete(name).map_err(|why| failed(name, &why))?;
    output.line(&format!("deleted profile {name}"))?;
    if store.current().map_err(Failure::failed)?.as_deref() == Some(name) {
        select(store, None, output)?;
    }
    Ok(())
}

fn failed(name: &str, why: &str) -> Failure {
    Failure::failed(format!("profile {}: {why}", name.escape_debug()))
}
