//! The checks between loading the configuration and starting the cores: keys, the host, addresses and data
//! directories. `start` continues with their result, and `config check` ends after them.
#![allow(clippy::disallowed_methods, reason = "before the cores start there is no reactor")]

mod addresses;
mod cores;
mod founder;

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use config::Config;
use indicatif::HumanBytes;
use reactor::runtime::Options;
use reactor::{Environment, Plan};
use rustix::fs::{StatVfs, statvfs};
use security::jaas::JaasFile;
use security::java_options::JavaOptions;
use security::sasl::jwt::Jwks;
use security::web;
use server::ServerError;
use server::startup::keys::{self, AllKeys};
use tiering::store::check_credentials_file;
use tiering::store::config::{CredentialSource, Location};
use tiering::store::service::StoreService;

use super::data_dirs::{Access, Survey};
use super::dir_access::split_existing;

/// What the checks have opened and detected.
pub(super) struct Preflight {
    pub(super) keys: AllKeys,
    pub(super) host: Environment,
    pub(super) options: Options,
    pub(super) dirs: Survey,
}

/// What does not prevent a start. Warnings are about behavior that the operator may not expect.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) warnings: Vec<String>,
    pub(crate) notes: Vec<String>,
}

/// Runs the checks for a start, which creates and locks the data directories, and logs the findings.
pub(super) fn before_start(config: &mut Config) -> Result<Preflight, ServerError> {
    let mut findings = Findings::default();
    let preflight = run(config, Access::Exclusive, &mut findings);
    for note in findings.notes {
        tracing::info!("{note}");
    }
    for warning in findings.warnings {
        tracing::warn!("{warning}");
    }
    preflight
}

/// Runs the checks without changing or locking anything, and returns what the cores would run on.
pub(crate) fn check(config: &mut Config, findings: &mut Findings) -> Result<Environment, ServerError> {
    let Preflight { host, dirs, .. } = run(config, Access::ReadOnly, findings)?;
    // A start reports these when it reaches them.
    findings.warnings.extend(host.warnings());
    findings.warnings.extend(dirs.offline);
    findings
        .warnings
        .extend(config.log_dirs.iter().filter_map(|dir| space_warning(dir, config.reserve_bytes)));
    if dirs.in_use.is_empty() {
        findings.warnings.extend(addresses::in_use(config));
    }
    findings.notes.extend(dirs.in_use);
    findings.notes.extend(dirs.other_owner);
    Ok(host)
}

fn run(config: &mut Config, access: Access, findings: &mut Findings) -> Result<Preflight, ServerError> {
    let keys = check_listeners(config, findings)?;
    check_other_files(config, &mut findings.warnings);
    config.tiering.iter().try_for_each(|tiering| StoreService::check(&tiering.store))?;
    check_default_store(config)?;
    let host = reactor::runtime::inspect_host(&Plan { data_dirs: Vec::new(), ..config.runtime_plan() })?;
    cores::check(config, &host, findings);
    let options = cores::resolve_options(config, &host, findings)?;
    let dirs = Survey::of(config, access, founder::is_only_controller(config))?;
    fit_reserve(config);
    // A dynamic setting may replace this key, which only a start finds out by loading the metadata.
    if access == Access::ReadOnly || (dirs.is_new && config.may_be_single_node()) {
        keys::check_http(config)?;
    }
    Ok(Preflight { keys, host, options, dirs })
}

/// Loads the keys and checks the addresses. A node that may be a single node closes its controller listeners
/// if they, or its connections to other nodes, are what fails.
fn check_listeners(config: &mut Config, findings: &mut Findings) -> Result<AllKeys, ServerError> {
    let check = |config: &mut Config, warnings: &mut Vec<String>| {
        let keys = AllKeys::read(config, warnings)?;
        addresses::check(config).map(|()| keys)
    };
    if !config.deployment.requires_cluster() && config.membership.is_some() {
        let (mut tried, mut warnings) = (config.clone(), Vec::new());
        let why = match check(&mut tried, &mut warnings) {
            Ok(keys) => {
                *config = tried;
                findings.warnings.extend(warnings);
                return Ok(keys);
            }
            Err(error) => error.to_string(),
        };
        let notes = config.close_controller_listeners(why, &mut findings.warnings);
        return check(config, &mut findings.warnings).inspect(|_| findings.notes.extend(notes));
    }
    check(config, &mut findings.warnings)
}

/// The default store is beside the first data directory, and so on another disk if that is a mount point.
fn check_default_store(config: &Config) -> Result<(), ServerError> {
    let location = config.tiering.as_ref().map(|it| &it.store.location);
    let Some(Location::Directory { root, is_default: true }) = location else { return Ok(()) };
    let device = |path: &Path| split_existing(path).0.metadata().map(|it| it.dev()).ok();
    if root.exists() || device(root) == device(&config.log_dirs[0]) {
        return Ok(());
    }
    Err(ServerError::DataDir(format!(
        "tiered storage needs a bucket or `rsm.config.storage.root`: the default, {}, is not on the data \
         directory's disk",
        root.display()
    )))
}

/// Fits the default reserve to the smallest disk of the data directories.
pub(crate) fn fit_reserve(config: &mut Config) {
    let disks = config.log_dirs.iter().filter_map(|dir| disk_of(dir));
    if let Some(bytes) = disks.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)).min() {
        config.fit_reserve(bytes);
    }
}

fn disk_of(dir: &Path) -> Option<StatVfs> {
    // Some filesystems report no size.
    statvfs(split_existing(dir).0).ok().filter(|disk| disk.f_blocks > 0)
}

fn space_warning(dir: &Path, reserve_bytes: u64) -> Option<String> {
    let disk = disk_of(dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    (free < reserve_bytes).then(|| {
        let (dir, free, reserve) = (dir.display(), HumanBytes(free), HumanBytes(reserve_bytes));
        format!("{dir} would reject writes: its disk has {free} free, and `reserve_bytes` is {reserve}")
    })
}

/// Opens the files that are named but without which the broker starts.
fn check_other_files(config: &Config, warnings: &mut Vec<String>) {
    for (listener, sasl) in &config.sasl {
        let Some(oauth) = sasl.oauthbearer.as_ref().filter(|it| it.jwks_url.starts_with("file:")) else {
            continue;
        };
        let content = web::read(&oauth.jwks_url, &oauth.https, Duration::ZERO);
        if let Err(why) = content.and_then(|content| Jwks::parse(content.as_bytes())?.check_usable()) {
            warnings.push(format!("listener {listener} rejects every token until its JWKS is usable: {why}"));
        }
    }
    for (setting, path) in config.values.stores() {
        if let Err(error) = File::open(path) {
            warnings.push(format!("`{setting}`: cannot read {path}: {error}"));
        }
    }
    // A directory store is not touched, because its file system may hang.
    if let Some(Location::S3(s3)) = config.tiering.as_ref().map(|it| &it.store.location)
        && let CredentialSource::File(path) = &s3.credentials
        && let Err(error) = check_credentials_file(path)
    {
        warnings.push(format!("cannot read the object store's credentials in {}: {error}", path.display()));
    }
    if let Err(why) = JaasFile::read(&JavaOptions::of_process())
        && !config.warnings.iter().any(|warning| warning.contains(&why))
    {
        warnings.push(why);
    }
}
