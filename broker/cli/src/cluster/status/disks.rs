//! Finds brokers that reject records because a disk is full.

use client::Client;
use client::admin::survey::Broker;
use client::admin::{Resource, ResourceKind};
use client::error::ClientError;

use crate::cluster::format_size;

const RESERVE: &str = "reserve_bytes";

/// Describes the broker's first log directory whose free space is below the reserve. Apache Kafka has no
/// reserve.
pub(super) fn find_full(client: &mut Client, broker: &Broker) -> Result<Option<String>, ClientError> {
    // A broker that did not report its free space to the survey would not do so now either.
    if broker.free_bytes.is_none() {
        return Ok(None);
    }
    let resource = Resource { kind: ResourceKind::Broker, name: broker.node.id.to_string() };
    let setting = client.describe_configs(&resource, &[RESERVE.to_owned()])?.pop();
    let Some(reserve) = setting.and_then(|it| it.value?.parse::<u64>().ok()) else { return Ok(None) };
    Ok(client.log_dirs_of(broker.node.id, Some(&[]))?.into_iter().find_map(|dir| {
        let free = u64::try_from(dir.usable_bytes).ok()?;
        // Some file systems report no size at all, which means unknown rather than full.
        (dir.total_bytes > 0 && free < reserve).then(|| {
            let (path, free, reserve) = (dir.log_dir, format_size(free), format_size(reserve));
            format!("the disk of {path} is full and rejects records ({free} free, `{RESERVE}` is {reserve})")
        })
    }))
}
