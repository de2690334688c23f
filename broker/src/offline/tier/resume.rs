//! `millstream tier resume`: records the operator's decision that the cluster overrules its object store.

use cli::consent::{Consent, DRY_RUN};
use cli::failure::Failure;
use cli::output::Output;
use tiering::backup::Subject;
use tiering::owner::Owner;
use tiering::store::service::block_on;

use super::{NodeFlags, store_failure};

#[derive(clap::Args)]
#[command(after_help = "\
A broker that finds newer segments or backups in the store than it knows of changes nothing there. That is what \
happens after its disks or the metadata log are restored from a backup. Run this if that cluster is to continue, \
and no other runs on the same store. `millstream tier restore --dry-run` shows what the store has. The \
segments that the cluster lacks are deleted after \
grace_period_ms; until then, `millstream tier restore --as-of` can bring them back. The decision covers no \
object that is written after it, and segments only for a day.

Examples:
  millstream tier resume --config /etc/millstream/broker.toml --yes")]
#[group(id = "resume")]
pub(super) struct Arguments {
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    consent: Consent,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (_, service) = arguments.node.open_store()?;
    let (store, mut output) = (service.store(), Output::report());
    let Some(Owner { cluster_id, .. }) = block_on(Owner::fetch(&*store)).map_err(store_failure)? else {
        return Err(Failure::failed("no cluster has used this object store")
            .hint("check the bucket or the directory, and rsm.config.key.prefix"));
    };
    if arguments
        .consent
        .confirm(&format!("giving up what the store has and cluster {cluster_id} lacks"), "yes")?
    {
        block_on(Subject::Resumption.mark(&*store)).map_err(store_failure)?;
        output.message(&format!("The brokers of cluster {cluster_id} resume at their next attempt."))?;
    } else {
        output.line(DRY_RUN)?;
    }
    output.flush()
}
