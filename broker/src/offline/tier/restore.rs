//! `millstream tier restore`: writes the data directories of a new cluster's first node from a bucket.
//!
//! It reads the bucket (`bucket.rs`), decides what the cluster has (`plan.rs`) and shows that (`report.rs`).
//! Only then does it write (`directories.rs`, `logs.rs`, `takeover.rs`). Records stay in the bucket.

use std::sync::Arc;
use std::time::Duration;

use cli::consent::{Consent, DRY_RUN};
use cli::failure::Failure;
use cli::output::Output;
use cli::time::{now_ms, parse_time};
use config::Config;
use tiering::restore::Branch;
use tiering::store::service::block_on;

use super::{NodeFlags, name_of, store_failure};
use crate::offline::format::bootstrap_snapshot;
use crate::process::data_dirs::random_id;

mod branches;
mod bucket;
mod credentials;
mod directories;
mod logs;
mod plan;
mod report;
mod takeover;

use branches::Choice;
use bucket::Bucket;
use directories::Directories;
use plan::{Plan, Target};

#[derive(clap::Args)]
#[command(after_help = "\
Stop the old cluster first. Run this as the broker's user, with the new node's configuration and empty data \
directories. It shows what it will restore and what will be missing, and prompts for confirmation. The new \
cluster then owns the objects: the old one can no longer copy or delete any. After an interruption, run the \
command again.

Topics keep their IDs, and records their offsets. Topic, group and cluster-wide configs are restored. A \
partition ends before its newest segments if they lack their manifests; `millstream tier verify` finds that \
while the old cluster runs. With --force, a log starts after a leading gap. --as-of fails if no backup is \
that old. SCRAM credentials are restored only with the old cluster's tier_backup_key.

Examples:
  millstream tier restore --config /etc/millstream/broker.toml --dry-run
  millstream tier restore --config /etc/millstream/broker.toml --yes
  millstream tier restore --config /etc/millstream/broker.toml --add-scram 'SCRAM-SHA-512=[name=admin,password=x]'")]
#[group(id = "restore")]
pub(super) struct Arguments {
    #[command(flatten)]
    node: NodeFlags,
    /// Set retention.ms and retention.bytes of all tiered topics to -1, so that nothing expires at the start
    #[arg(long)]
    unlimited_retention: bool,
    /// Ignore the objects that were written after this time, such as "2026-12-26 10:00" or "3h ago"
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    /// Which branch to restore of a log whose last leader lacked segments of an earlier one
    #[arg(long, value_enum)]
    branch: Option<BranchFlag>,
    /// Which branch to restore of a backup that has several: a key that the command lists, or, for all offsets
    /// and schemas, "latest" or "previous". Can be repeated
    #[arg(long, value_name = "KEY")]
    backup: Vec<Choice>,
    /// Restore although segments are missing or corrupt, or another cluster was just restored from this backup
    #[arg(long)]
    force: bool,
    /// Restore although this node would allow requests that the old cluster denied
    #[arg(long)]
    allow_weaker_authorization: bool,
    /// Give a SCRAM user a new credential, whether or not the backup has one; may be repeated
    #[arg(long, value_name = "MECHANISM=[name=USER,password=PASSWORD]")]
    add_scram: Vec<String>,
    /// Restore without the encrypted credentials if tier_backup_key is not set or is wrong
    #[arg(long)]
    without_backup_key: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum BranchFlag {
    /// That of the last leader
    Latest,
    /// The one that reaches the highest offset
    Longest,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let new_users = bootstrap_snapshot::users(&arguments.add_scram)?;
    let (config, service) = arguments.node.open_store()?;
    let (store, directories) = (service.store(), Directories::of(&config));
    if !arguments.consent.dry_run {
        check_can_lead(&config)?;
        directories.check_unused()?;
    }
    let until_ms = arguments.as_of.as_deref().map(|text| parse_time(text, now_ms())).transpose();
    let until_ms = until_ms.map_err(|why| Failure::usage(format!("--as-of: {why}")))?;
    let branch =
        if let Some(BranchFlag::Longest) = arguments.branch { Branch::Longest } else { Branch::Latest };
    let mut bucket = block_on(Bucket::read(&*store, until_ms, branch, &arguments.backup))?;
    if let Some(backup) = &mut bucket.backup {
        credentials::decrypt(backup, &config, arguments.without_backup_key)?;
    }
    let last_write_ms = bucket.inventory.last_write_ms;
    let target = Target {
        config: &config,
        cluster_id: config.cluster_id.clone().unwrap_or(random_id().to_string()),
        metadata_topic_id: random_id(),
        log_dirs: directories.log_dir_ids(),
        has_unlimited_retention: arguments.unlimited_retention,
        new_users,
        now_ms: now_ms(),
    };
    let plan = Arc::new(Plan::new(bucket, &target).map_err(Failure::failed)?);
    let mut output = Output::report();
    report::print(&plan, &target, &mut output)?;
    check_accepted(arguments, &plan, &target)?;
    if let Some(cluster) = &plan.successor
        && !(arguments.force || arguments.consent.dry_run || directories.is_interrupted()?)
    {
        return Err(Failure::failed(format!(
            "nothing was restored, because cluster {cluster} has the objects"
        ))
        .hint("let this node join that cluster, or take the objects from it with --force"));
    }
    if until_ms.is_some() || arguments.branch.is_some() {
        warn_of_abandonment(last_write_ms, &mut output)?;
    }
    if !arguments.consent.confirm("taking the object store over from the old cluster", "yes")? {
        output.line(DRY_RUN)?;
        return output.flush();
    }
    let _locks = directories.begin()?;
    directories.write(&plan, &target)?;
    // Order: the old cluster keeps the bucket if writing fails, and the new one cannot start without it.
    block_on(takeover::run(&*store, &plan, target.now_ms)).map_err(store_failure)?;
    directories.commit(&target)?;
    output.message(&format!(
        "Restored node {} of the new cluster {}. Start it now.",
        config.node_id, target.cluster_id
    ))?;
    if let Some(brokers) = plan.old_brokers() {
        output.message(&format!(
            "For the old replicas, add the nodes {brokers:?} and run: millstream cluster grow --replicas 1 && \
             millstream cluster reassign --file {}",
            directories.assignment_path().display()
        ))?;
    }
    output.flush()
}

fn check_accepted(arguments: &Arguments, plan: &Plan, target: &Target<'_>) -> Result<(), Failure> {
    if !arguments.allow_weaker_authorization && report::weakens_authorization(plan, target) {
        return Err(Failure::failed("nothing was restored, because authorization would be weaker")
            .hint("correct the settings, or accept that with --allow-weaker-authorization"));
    }
    let mut branched = plan.partitions.values().filter(|it| it.has_longer_branch());
    if let Some(first) = branched.next().filter(|_| arguments.branch.is_none()) {
        let (name, last) =
            (name_of(&first.partition), first.other_branches.iter().map(|it| it.last_offset).max());
        return Err(Failure::failed(format!(
            "nothing was restored, because {name} has segments up to offset {} that its last leader lacked",
            last.unwrap_or(0)
        ))
        .hint("compare --branch longest and --branch latest with --dry-run, and choose one"));
    }
    if !arguments.force && !report::segment_errors(plan).is_empty() {
        return Err(Failure::failed("nothing was restored, because of the errors above")
            .hint("correct them, or accept them with --force"));
    }
    credentials::check_access(plan, target.config)
}

#[allow(clippy::disallowed_methods, reason = "commands run without a reactor")]
fn warn_of_abandonment(last_write_ms: i64, output: &mut Output<'_>) -> Result<(), Failure> {
    output.message(&format!(
        "WARNING: the segments that this leaves out are given up, also for a later restore, and deleted after \
         grace_period_ms; until then, --as-of {last_write_ms} undoes that"
    ))?;
    // S3 has whole seconds, and the takeover must be later than that time.
    std::thread::sleep(Duration::from_secs(1));
    output.flush()
}

fn check_can_lead(config: &Config) -> Result<(), Failure> {
    if !config.has_broker_role() || !config.has_controller_role() {
        return Err(Failure::usage("the first node must be a broker and a controller")
            .hint("set process.roles=broker,controller; other nodes can join it afterwards"));
    }
    crate::offline::recover_quorum::check_can_lead(config)
}
