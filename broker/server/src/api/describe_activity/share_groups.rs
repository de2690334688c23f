//! The form of DescribeActivity that reports deliveries to share groups.

use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use cluster::access::{Operation, Resource};
use protocol::messages::DescribeActivityResponse;
use protocol::messages::describe_activity_request::ShareGroupsQuery;
use protocol::messages::describe_activity_response::{ShareGroupsReport, SharePartitionActivity};
use reactor::host;
use reactor::timeout::with_deadline;

use crate::activity::steps::Steps;
use crate::auth::authorization::Permissions;
use crate::connections::Caller;
use crate::request::{Header, Reply};
use crate::shard::Shard;
use crate::share::deliveries::{Deliveries, DeliveryActivity};

/// The partitions of a core that does not respond in this time are left out.
const CORE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn respond(
    shard: &Rc<Shard>,
    caller: &Caller,
    header: Header,
    request: ShareGroupsQuery,
) -> Reply {
    let (shard, caller) = (shard.clone(), caller.clone());
    Reply::Later(Box::pin(async move {
        let query = |core| {
            let group = request.group.clone();
            shard
                .context
                .mailbox
                .on(core, move |it: &Rc<Deliveries>| Box::pin(ready(it.activity(group.as_deref()))))
        };
        let deadline_ns = host().now_ns() + CORE_TIMEOUT.as_nanos() as u64;
        let (mut partitions, mut steps) = (Vec::<SharePartitionActivity>::new(), Steps::default());
        for report in Vec::from_iter((0..shard.context.cores).map(query)) {
            for activity in with_deadline(deadline_ns, report).await.unwrap_or_default() {
                partitions.extend(describe(&shard, shard.auth.permissions(&caller, header.key), activity));
                steps.advance(1).await;
            }
        }
        partitions.sort_by(|a, b| (&a.group, &a.topic, a.partition).cmp(&(&b.group, &b.topic, b.partition)));
        let share_groups = Some(ShareGroupsReport { partitions });
        header.reply(&DescribeActivityResponse { share_groups, ..Default::default() })
    }))
}

fn describe(
    shard: &Shard,
    permissions: Permissions<'_>,
    activity: DeliveryActivity,
) -> Option<SharePartitionActivity> {
    let DeliveryActivity { key, in_flight, totals } = activity;
    let topic = shard.context.topic_name(key.topic)?;
    let is_visible = permissions.is_visible(Operation::Describe, Resource::group(&key.group))
        && permissions.is_visible(Operation::Describe, Resource::topic(&topic));
    is_visible.then(|| SharePartitionActivity {
        group: key.group.to_string(),
        topic: topic.to_string(),
        partition: key.partition,
        in_flight: in_flight.cast_signed(),
        deliveries: totals.deliveries.cast_signed(),
        redeliveries: totals.redeliveries.cast_signed(),
        accepted: totals.accepted.cast_signed(),
        discarded: totals.discarded.cast_signed(),
        dead_letters: totals.dead_letters.cast_signed(),
        dead_letter_failures: totals.dead_letter_failures.cast_signed(),
    })
}
