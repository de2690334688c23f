//! The form of DescribeActivity that lists each core's longest events.

use std::future::ready;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeActivityResponse;
use protocol::messages::describe_activity_response::{DescribedEvent, EventsReport};
use reactor::host;
use reactor::timeout::with_deadline;

use super::reports::REPORT_TIMEOUT_NS;
use crate::connections::Caller;
use crate::flight_recorder::diagnosis;
use crate::flight_recorder::events::Event;
use crate::request::{Header, Reply};
use crate::shard::Shard;

pub(super) fn respond(shard: &Rc<Shard>, caller: &Caller, header: Header, since_ms: i64) -> Reply {
    let context = shard.context.clone();
    let mut response = EventsReport { node_id: context.config.node_id, ..Default::default() };
    if !shard.auth.permissions(caller, header.key).is_visible(Operation::Describe, Resource::CLUSTER) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        return header.reply(&wrap(response));
    }
    Reply::Later(Box::pin(async move {
        let query =
            |core| context.mailbox.on(core, move |it: &Rc<Shard>| Box::pin(ready(list(it, since_ms))));
        let deadline_ns = host().now_ns() + REPORT_TIMEOUT_NS;
        for (core, report) in (0..).zip(Vec::from_iter((0..context.cores).map(query))) {
            match with_deadline(deadline_ns, report).await {
                Some(events) => response.events.extend(events),
                None => response.unresponsive_cores.push(core),
            }
        }
        header.reply(&wrap(response))
    }))
}

fn list(shard: &Shard, since_ms: i64) -> Vec<DescribedEvent> {
    let (now_ns, now_ms) = (host().now_ns(), host().wall_ms());
    let ended_ms = |event: &Event| now_ms - (now_ns.saturating_sub(event.time.end) / 1_000_000) as i64;
    let writes = shard.partitions.log_dirs.iter().map(|it| &it.health.slow_writes);
    let events = shard.context.recorder.longest_events(writes, now_ns, |it| ended_ms(it) >= since_ms);
    events.iter().map(|it| describe(it, ended_ms(it))).collect()
}

fn describe(event: &Event, timestamp_ms: i64) -> DescribedEvent {
    let finding = diagnosis::describe(event);
    DescribedEvent {
        timestamp_ms,
        kind: finding.kind.to_owned(),
        core: event.core as i32,
        duration_us: (event.duration_ns() / 1000) as i64,
        description: finding.text,
    }
}

fn wrap(report: EventsReport) -> DescribeActivityResponse {
    DescribeActivityResponse { events: Some(report), ..Default::default() }
}
