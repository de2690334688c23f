//! `millstream cluster features`: lists and changes the cluster's feature levels.

use client::Client;
use client::admin::Target;
use client::admin::features::UpgradeType;
use client::error::ClientError;
use cluster::metadata::features::METADATA_VERSION;
use serde::Serialize;

use super::releases::{feature_levels, metadata_level, metadata_name};
use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::{Failure, report_all};
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    list: List,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show each feature's level and the levels that the broker supports; this is the default
    #[command(
        visible_alias = "describe",
        alias = "ls",
        after_help = "Examples:
  millstream cluster features list
  millstream cluster features list --json"
    )]
    List(List),
    /// Raise feature levels
    #[command(
        after_help = "Most upgrades of metadata.version cannot be undone, and older releases then cannot \
        read the metadata.

Examples:
  millstream cluster features upgrade --release-version 4.4 --dry-run
  millstream cluster features upgrade --feature transaction.version=2"
    )]
    Upgrade(Upgrade),
    /// Lower feature levels
    #[command(after_help = "Examples:
  millstream cluster features downgrade --feature transaction.version=1")]
    Downgrade(Downgrade),
    /// Set features to level 0
    #[command(after_help = "Examples:
  millstream cluster features disable --feature share.version")]
    Disable(Disable),
}

#[derive(clap::Args)]
struct List {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args)]
struct Upgrade {
    #[command(flatten)]
    levels: Levels,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
struct Downgrade {
    #[command(flatten)]
    levels: Levels,
    /// Downgrade even if metadata may be lost
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
struct Disable {
    /// The feature to disable; may be repeated
    #[arg(long = "feature", value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Disable it even if metadata may be lost
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Levels {
    /// A feature and its new level; metadata.version also takes a release such as 4.3-IV0; may be repeated
    #[arg(long = "feature", value_name = "NAME=LEVEL", value_parser = level)]
    features: Vec<(String, i16)>,
    /// Move all features except kraft.version to their levels in this Apache Kafka release, such as 4.3
    #[arg(long, value_name = "RELEASE", value_parser = metadata_level)]
    release_version: Option<i16>,
}

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    features: Vec<Feature>,
}

#[derive(Serialize)]
struct Feature {
    name: String,
    /// The cluster's level.
    finalized: i16,
    supported_min: i16,
    supported_max: i16,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let downgrade =
        |is_unsafe| if is_unsafe { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade };
    match &arguments.command {
        None => list(&arguments.list),
        Some(Command::List(arguments)) => list(arguments),
        Some(Command::Upgrade(it)) => update(&it.levels, UpgradeType::Upgrade, &it.options),
        Some(Command::Downgrade(it)) => update(&it.levels, downgrade(it.is_unsafe), &it.options),
        Some(Command::Disable(it)) => {
            let features = it.names.iter().map(|name| (name.clone(), 0)).collect();
            update(&Levels { features, release_version: None }, downgrade(it.is_unsafe), &it.options)
        }
    }
}

fn list(arguments: &List) -> Result<(), Failure> {
    let features = arguments.brokers.connect()?.retry(features)?;
    let mut output = Output::report();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, features })?;
        return output.flush();
    }
    let mut table = Table::new(&["FEATURE", "LEVEL", "SUPPORTED MIN", "SUPPORTED MAX"]);
    for it in &features {
        let levels = [it.finalized, it.supported_min, it.supported_max];
        table.row(
            [it.name.clone()].into_iter().chain(levels.map(|level| format_level(&it.name, level))).collect(),
        );
    }
    output.table(&table)?;
    output.flush()
}

fn features(client: &mut Client) -> Result<Vec<Feature>, ClientError> {
    let response = client.api_versions(Target::Any)?;
    let finalized = |name: &str| response.finalized_features.iter().find(|it| it.name == name);
    let features = response.supported_features.iter().map(|it| Feature {
        name: it.name.clone(),
        finalized: finalized(&it.name).map_or(0, |it| it.max_version_level),
        supported_min: it.min_version,
        supported_max: it.max_version,
    });
    let mut features: Vec<Feature> = features.collect();
    features.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(features)
}

fn update(levels: &Levels, upgrade_type: UpgradeType, options: &Options) -> Result<(), Failure> {
    let mut client = options.brokers.connect()?;
    let current = client.retry(features)?;
    let level_of = |name: &str| current.iter().find(|it| it.name == name).map(|it| it.finalized);
    let wanted = wanted_levels(levels, upgrade_type, level_of)?;
    let (unchanged, changes): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|(name, level)| level_of(name) == Some(*level));
    let mut results = Vec::new();
    if !changes.is_empty() {
        // Validate first, so that nobody confirms a change that is then rejected.
        results = client.retry(|client| client.update_features(&changes, upgrade_type, true))?;
        let is_irreversible = upgrade_type == UpgradeType::UnsafeDowngrade
            || (upgrade_type == UpgradeType::Upgrade && changes.iter().any(|it| it.0 == METADATA_VERSION));
        let is_confirmed = match is_irreversible && results.iter().any(Result::is_ok) {
            true => options.consent.confirm("this change of the metadata format", "change")?,
            false => !options.consent.dry_run,
        };
        if is_confirmed {
            results = client.retry(|client| client.update_features(&changes, upgrade_type, false))?;
        }
    }
    let mut output = Output::report();
    for (name, level) in &unchanged {
        output.line(&format!("{name} is already at {}", format_level(name, *level)))?;
    }
    let done = if options.consent.dry_run { "could be changed" } else { "changed" };
    for ((name, level), _) in changes.iter().zip(&results).filter(|(_, result)| result.is_ok()) {
        let [from, to] = [level_of(name).unwrap_or(0), *level].map(|level| format_level(name, level));
        output.line(&format!("{name} {done} from {from} to {to}"))?;
    }
    output.flush()?;
    report_all(results.into_iter().filter_map(Result::err).collect::<Vec<_>>())
}

/// A release leaves out features that the broker does not know, and those that are already past its level.
fn wanted_levels(
    levels: &Levels,
    upgrade_type: UpgradeType,
    level_of: impl Fn(&str) -> Option<i16>,
) -> Result<Vec<(String, i16)>, Failure> {
    if let Some((name, _)) = levels.features.iter().find(|(name, _)| level_of(name).is_none()) {
        let failure = Failure::failed(format!("there is no feature {name}"));
        return Err(failure.hint("list the features with `millstream cluster features list`"));
    }
    let Some(release) = levels.release_version else { return Ok(levels.features.clone()) };
    let is_wanted = |(name, level): &(String, i16)| match level_of(name) {
        Some(_) if name == METADATA_VERSION => true,
        Some(current) if upgrade_type == UpgradeType::Upgrade => *level > current,
        Some(current) => *level < current,
        None => false,
    };
    Ok(feature_levels(release).into_iter().filter(is_wanted).collect())
}

fn level(text: &str) -> Result<(String, i16), String> {
    let (name, level) = text.split_once('=').ok_or("expected NAME=LEVEL, such as transaction.version=2")?;
    let level = match level.trim().parse() {
        Ok(level) => level,
        Err(_) if name.trim() == METADATA_VERSION => metadata_level(level.trim())?,
        Err(_) => return Err(format!("the level of {name} must be a number")),
    };
    Ok((name.trim().to_owned(), level))
}

fn format_level(feature: &str, level: i16) -> String {
    match metadata_name(level).filter(|_| feature == METADATA_VERSION) {
        Some(name) => format!("{level} ({name})"),
        None => level.to_string(),
    }
}
