//! `millstream recover-quorum`: makes a stopped controller the only voter, after a majority is lost for good.
//!
//! It only rewrites `quorum-state`. The next start leads a new epoch, whose first batch replaces the voters.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and write plain files")]

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use cli::consent::Consent;
use cli::failure::Failure;
use cli::output::Output;
use config::Config;
use server::metadata::{RECOVERY_EPOCH_GAP_MIN, recovered_quorum_state};
use storage::checkpoint::parse_meta_properties;
use storage::format::{META_PROPERTIES, METADATA_LOG, QUORUM_STATE};

use super::check_data_dir::metadata::Metadata;
use crate::process::command::{SettingFlags, load_config};
use crate::process::data_dirs::replace_file;
use crate::process::dir_lock::DirLock;

#[derive(clap::Args)]
#[command(after_help = "\
Use this only if a majority of the controllers has lost its metadata log for good. Stop all nodes, and run it on \
the one whose log has the highest epoch and then the highest offset, as --dry-run shows. Metadata changes that \
this log lacks are lost. Remove the metadata log of every other node before it starts: former voters could \
otherwise elect a second leader.

Examples:
  millstream recover-quorum --config /etc/millstream/broker.toml --dry-run
  millstream recover-quorum --config /etc/millstream/broker.toml --yes")]
#[group(id = "recover-quorum")]
pub(crate) struct Arguments {
    /// The node's configuration file: TOML or Apache Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    flags: SettingFlags,
    #[command(flatten)]
    consent: Consent,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let config = load_config(arguments.config.as_deref(), &arguments.flags.command_line());
    let config = config.map_err(Failure::usage)?;
    let (dir, node_id) = (metadata_dir(&config)?, config.node_id);
    let _lock = lock(dir)?;
    let metadata = read_metadata(dir, node_id)?;
    let mut output = Output::report();
    let (epoch, offset, topics) =
        (metadata.epoch, metadata.image.offset, metadata.image.topics.iter().count());
    output.line(&format!("node {node_id}: metadata epoch {epoch}, offset {offset}, topics: {topics}"))?;
    output.flush()?;
    if !arguments.consent.dry_run {
        check_can_lead(&config)?;
    }
    if !arguments.consent.confirm(&format!("making node {node_id} the only voter"), "yes")? {
        return Ok(());
    }
    let path = dir.join(METADATA_LOG).join(QUORUM_STATE);
    let failed = |why: String| Failure::failed(format!("cannot rewrite {}: {why}", path.display()));
    let old = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read.map_err(|error| failed(error.to_string()))?),
    };
    let now_s = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |it| it.as_secs());
    let next_epoch = |known| recovery_epoch(known, now_s);
    let state = recovered_quorum_state(old.as_deref(), &metadata.image, node_id, epoch, next_epoch);
    let state = state.map_err(|corruption| failed(corruption.to_string()))?;
    write(&dir.join(METADATA_LOG), &state).map_err(|error| failed(error.to_string()))?;
    output.line(&format!(
        "node {node_id} becomes the only voter at its next start. Remove {METADATA_LOG} from every other node \
         before you start it"
    ))?;
    output.flush()
}

fn metadata_dir(config: &Config) -> Result<&Path, Failure> {
    let candidates = config.metadata_log_dir.as_ref().map_or(&config.log_dirs[..], std::slice::from_ref);
    let holders: Vec<_> = candidates.iter().filter(|dir| dir.join(METADATA_LOG).is_dir()).collect();
    match holders[..] {
        [dir] => Ok(dir),
        [] => Err(Failure::failed(format!("no data directory of this node has a {METADATA_LOG}"))
            .hint("copy it from another node or from a backup")),
        _ => Err(Failure::failed(format!("several data directories of this node have a {METADATA_LOG}"))
            .hint("keep only the newest")),
    }
}

/// A directory that no node has started on has no lock file.
fn lock(dir: &Path) -> Result<Option<DirLock>, Failure> {
    match DirLock::shared(dir) {
        Ok(lock) => Ok(Some(lock)),
        Err(error) if error.is_missing_file() => Ok(None),
        Err(error) => Err(Failure::failed(format!("{}: {error}", dir.display())).hint("stop the node first")),
    }
}

fn read_metadata(dir: &Path, node_id: i32) -> Result<Metadata, Failure> {
    let path = dir.join(META_PROPERTIES);
    let unusable = |why: String| {
        Failure::failed(format!("cannot read {}: {why}", path.display()))
            .hint("run `millstream format` with the cluster's ID before you copy a metadata log here")
    };
    let bytes = fs::read(&path).map_err(|error| unusable(error.to_string()))?;
    let identity = parse_meta_properties(&bytes).map_err(|corruption| unusable(corruption.to_string()))?;
    if identity.node_id != node_id {
        let text = format!("{} belongs to node {}, not to node {node_id}", dir.display(), identity.node_id);
        return Err(Failure::usage(text).hint("pass that node's configuration"));
    }
    let metadata = Metadata::read(dir, false, &identity.cluster_id).map_err(Failure::failed)?;
    // Only a warning, because a crash can leave a torn write, which the next start removes.
    if let Err(why) = Metadata::read(dir, true, &identity.cluster_id) {
        let hint = "the rest of that file is not counted. Unless this is a last write that a crash tore, the \
                    node cannot start with this log: choose another";
        Failure::failed(format!("warning: {why}")).hint(hint).print();
    }
    if metadata.image.offset < 0 {
        let text = format!("the metadata log in {} is empty", dir.display());
        return Err(Failure::failed(text).hint("copy it from another node or from a backup"));
    }
    Ok(metadata)
}

pub(crate) fn check_can_lead(config: &Config) -> Result<(), Failure> {
    if !config.has_controller_role() {
        let failure = Failure::usage("a broker-only node cannot become a voter");
        return Err(
            failure.hint(format!("copy its {METADATA_LOG} to a controller, and run the command there"))
        );
    }
    if config.quorum.static_voters.len() > 1 {
        let failure = Failure::usage("`controller.quorum.voters` names other voters");
        return Err(failure.hint("list the controllers in `controller.quorum.bootstrap.servers` instead"));
    }
    Ok(())
}

/// The lost quorum may have reached epochs that this log knows nothing of, and no epoch may have two leaders.
/// Elections are rarer than seconds, so the clock also exceeds the epochs of an earlier restore of the same
/// backup. A wrong clock must not use up the range.
pub(crate) fn recovery_epoch(known: i32, now_s: u64) -> i32 {
    let by_clock = i32::try_from(now_s.saturating_sub(YEAR_2025_S)).ok().filter(|it| *it < i32::MAX / 2);
    known.saturating_add(RECOVERY_EPOCH_GAP_MIN).max(by_clock.unwrap_or(0))
}

/// Replaces `quorum-state` atomically and durably. The file gets the directory's owner, also under root.
fn write(dir: &Path, content: &[u8]) -> io::Result<()> {
    let owner = rustix::process::geteuid().is_root().then(|| fs::metadata(dir)).transpose()?;
    replace_file(&dir.join(QUORUM_STATE), content, owner.as_ref())
}

const YEAR_2025_S: u64 = 1_735_689_600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_follows_the_clock_unless_that_is_wrong() {
        assert_eq!(recovery_epoch(7, YEAR_2025_S + 50_000), 50_000);
        assert_eq!(recovery_epoch(50_003, YEAR_2025_S + 50_010), 51_003);
        assert_eq!(recovery_epoch(7, 0), 1007);
        assert_eq!(recovery_epoch(7, YEAR_2025_S + 2_000_000_000), 1007);
    }
}
