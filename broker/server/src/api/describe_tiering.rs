//! DescribeTiering (32004), version 0. Private to Millstream.
//!
//! Reports the sizes, backlog and last error of the tiered partitions that this broker leads. Topics that the
//! caller may not describe are left out. An error's text can name the store's address, bucket and account, so
//! it needs the permission that shows the broker's settings.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use cluster::access::{Operation, Resource};
use protocol::messages::{DescribeTieringRequest, DescribeTieringResponse};

use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;
use crate::tier::Tier;

const WITHHELD: &str = "the cause is shown only with DESCRIBE_CONFIGS on the cluster";

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<DescribeTieringRequest>) -> Reply {
    let (header, names) = (request.header, request.body.topics.map(BTreeSet::from_iter));
    let Some(tier) = &shard.tier else { return header.reply(&DescribeTieringResponse::default()) };
    let permissions = shard.auth.permissions(caller, header.key);
    let topics = Arc::new(tier.monitor.topics(|name| {
        names.as_ref().is_none_or(|names| names.contains(name))
            && permissions.is_visible(Operation::Describe, Resource::topic(name))
    }));
    let shows_errors = permissions.is_visible(Operation::DescribeConfigs, Resource::CLUSTER);
    let mailbox = shard.context.mailbox.clone();
    Reply::Later(Box::pin(async move {
        let describing = mailbox.on_every_core(move |tier: &Rc<Tier>| {
            let (monitor, topics) = (tier.monitor.clone(), topics.clone());
            Box::pin(async move { monitor.describe(&topics).await })
        });
        let mut partitions: Vec<_> = describing.await.into_iter().flatten().collect();
        partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        // A partition that is moving between cores may be on both.
        partitions.dedup_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
        if !shows_errors {
            partitions.iter_mut().flat_map(|it| &mut it.last_error).for_each(|it| WITHHELD.clone_into(it));
        }
        header.reply(&DescribeTieringResponse { partitions, ..DescribeTieringResponse::default() })
    }))
}
