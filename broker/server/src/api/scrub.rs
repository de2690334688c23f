//! Scrub (32011), version 0. Private to Millstream.
//!
//! Describes what this broker has checked, found damaged and repaired, and can start a scrub first. A log
//! that has failed counts as damaged as a whole. Topics that the caller may not describe are left out.

use std::collections::BTreeSet;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::metadata::{Partition as PartitionState, Topic};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::scrub_response::ScrubFinding;
use protocol::messages::{ScrubRequest, ScrubResponse};
use storage::disk::LocalFuture;

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::healing;
use crate::placement::PartitionId;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// For each core.
const FAILED_LOGS_MAX: usize = 1000;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ScrubRequest>) -> Reply {
    let (header, ScrubRequest { start, topics }) = (request.header, request.body);
    let topics = topics.filter(|_| start).map(BTreeSet::from_iter);
    if let Err((error, error_message)) = check(shard, caller, start, topics.as_ref()) {
        return header.reply(&ScrubResponse { error_code: error.0, error_message, ..Default::default() });
    }
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        if start {
            healing::start_scrub(&shard.context, topics).await;
        }
        let mut response = healing::describe(&shard.context).await;
        let failed = shard.context.mailbox.on_every_core(failed_logs).await;
        response.findings.splice(0..0, failed.into_iter().flatten());
        let permissions = shard.auth.permissions(&caller, header.key);
        response
            .findings
            .retain(|it| permissions.is_visible(Operation::Describe, Resource::topic(&it.topic)));
        header.reply(&response)
    }))
}

fn check(
    shard: &Shard,
    caller: &Caller,
    starts: bool,
    topics: Option<&BTreeSet<String>>,
) -> Result<(), (ErrorCode, Option<String>)> {
    let permissions = shard.auth.permissions(caller, ApiKey::Scrub);
    let denied = |error| Err((error, denial_message(error)));
    if starts && !permissions.allow(Operation::Alter, Resource::CLUSTER)
        || !permissions.allow(Operation::Describe, Resource::CLUSTER)
    {
        return denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    for name in topics.into_iter().flatten() {
        if !permissions.allow(Operation::Describe, Resource::topic(name)) {
            return denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        if shard.context.image.borrow().topics.by_name(name).is_none() {
            // A name from the wire can be longer than a message may be.
            return Err((
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(format!("there is no topic {name:.249}")),
            ));
        }
    }
    Ok(())
}

/// Leaves out the logs of a failed directory, which DescribeLogDirs reports as a whole.
fn failed_logs(shard: &Rc<Shard>) -> LocalFuture<'static, Vec<ScrubFinding>> {
    let shard = shard.clone();
    Box::pin(async move {
        let mut found = Vec::new();
        let mut visit = |topic: &Topic, it: &PartitionState| {
            if let Some(partition) =
                shard.partitions.existing(PartitionId { topic: topic.id, index: it.index })
                && let Some(error) = partition.failure()
                && !partition.log_dir().health.is_offline()
                && found.len() < FAILED_LOGS_MAX
            {
                let (topic, cause) = (topic.name.to_string(), format!("the log is offline: {error}"));
                found.push(ScrubFinding { topic, partition: it.index, cause, ..Default::default() });
            }
        };
        shard.context.scan_own_replicas(&mut visit).await;
        found
    })
}
