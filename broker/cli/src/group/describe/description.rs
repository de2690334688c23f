//! What `group describe` reports, as JSON and as tables.

use client::admin::groups::{SHARE, STREAMS};
use client::lag::{Deliveries, PartitionLag};
use serde::Serialize;

use crate::failure::Failure;
use crate::group::format_partition;
use crate::group::lag_figures::LagFigures;
use crate::output::{Output, Table, cell};

#[derive(Serialize)]
pub(super) struct Description {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    pub(super) state: String,
    pub(super) assignor: String,
    pub(super) coordinator: i32,
    #[serde(flatten)]
    pub(super) lag: LagFigures,
    pub(super) partitions: Vec<Partition>,
    pub(super) members: Vec<Member>,
}

#[derive(Serialize)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) index: i32,
    /// Null if no offset was committed. In a share group, all records before it are settled.
    pub(super) committed: Option<i64>,
    /// The partition's start offset. Null if it could not be queried.
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    /// Null if it is unknown.
    pub(super) lag: Option<i64>,
    pub(super) deleted: i64,
    /// The age of the oldest unconsumed record. Null if it is unknown.
    pub(super) lag_seconds: Option<i64>,
    /// The member that the partition is assigned to. Null in a share group.
    pub(super) member: Option<String>,
    pub(super) member_count: usize,
    /// Present in a share group, if the partition's leader has counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deliveries: Option<Deliveries>,
}

#[derive(Serialize)]
pub(super) struct Member {
    pub(super) id: String,
    pub(super) instance: Option<String>,
    pub(super) client_id: String,
    pub(super) host: String,
    /// The number of assigned partitions. Null if the group does not use the consumer protocol.
    pub(super) partitions: Option<usize>,
    /// Present in a streams group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tasks: Option<Tasks>,
}

#[derive(Serialize)]
pub(super) struct Tasks {
    pub(super) process_id: String,
    pub(super) active: Vec<String>,
    pub(super) standby: Vec<String>,
}

impl Partition {
    pub(super) fn of(it: &PartitionLag) -> Self {
        Self {
            topic: it.topic.clone(),
            index: it.partition,
            committed: it.committed_offset,
            start: it.start_offset,
            end: it.end_offset,
            lag: it.lag,
            deleted: it.deleted,
            lag_seconds: it.lag_seconds.map(|seconds| seconds as i64),
            member: it.member_id.clone(),
            member_count: it.member_count,
            deliveries: it.deliveries,
        }
    }
}

pub(super) fn print(output: &mut Output<'_>, group: &Description) -> Result<(), Failure> {
    let lag = if group.partitions.is_empty() {
        "-".to_owned()
    } else if output.is_terminal() {
        group.lag.format(|it| it.to_string())
    } else {
        group.lag.remark_deleted(&group.name);
        group.lag.plain()
    };
    let mut facts = Table::new(&["GROUP", &group.name]);
    for (fact, value) in [
        ("type", group.kind.to_owned()),
        ("state", group.state.clone()),
        ("assignor", group.assignor.clone()),
        ("coordinator", group.coordinator.to_string()),
        ("members", group.members.len().to_string()),
        ("lag", lag),
    ] {
        facts.row(vec![fact.to_owned(), value]);
    }
    output.table(&facts)?;
    output.line("")?;
    if group.partitions.is_empty() {
        output.line("The group has no committed offsets and no assigned partitions.")?;
    } else if group.kind == SHARE {
        output.table(&share_partition_table(group))?;
    } else {
        output.table(&partition_table(group))?;
    }
    if group.members.is_empty() {
        return Ok(());
    }
    output.line("")?;
    output.table(&member_table(group))?;
    if group.kind == STREAMS {
        output.line("")?;
        output.table(&task_table(group))?;
    }
    Ok(())
}

fn partition_table(group: &Description) -> Table {
    let mut table = Table::new(&["PARTITION", "COMMITTED", "END", "LAG", "MEMBER", "LAG SECONDS"]);
    for it in &group.partitions {
        let no_lag = if it.committed.is_some() { "?" } else { "-" };
        table.row(vec![
            format_partition(&it.topic, it.index),
            cell(it.committed, "-"),
            cell(it.end, "?"),
            cell(it.lag, no_lag),
            cell(it.member.as_ref(), "-"),
            cell(it.lag_seconds, no_lag),
        ]);
    }
    table
}

fn share_partition_table(group: &Description) -> Table {
    let mut table = Table::new(&[
        "PARTITION",
        "START",
        "END",
        "LAG",
        "LAG SECONDS",
        "MEMBERS",
        "IN FLIGHT",
        "REDELIVERIES",
        "DISCARDED",
        "DEAD LETTERS",
    ]);
    for it in &group.partitions {
        let no_lag = if it.committed.is_some() { "?" } else { "-" };
        table.row(vec![
            format_partition(&it.topic, it.index),
            cell(it.committed, "-"),
            cell(it.end, "?"),
            cell(it.lag, no_lag),
            cell(it.lag_seconds, no_lag),
            it.member_count.to_string(),
            cell(it.deliveries.map(|it| it.in_flight), "-"),
            cell(it.deliveries.map(|it| it.redeliveries), "-"),
            cell(it.deliveries.map(|it| it.discarded), "-"),
            cell(it.deliveries.map(|it| it.dead_letters), "-"),
        ]);
    }
    table
}

fn member_table(group: &Description) -> Table {
    let mut table = Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"]);
    for member in &group.members {
        table.row(vec![
            member.id.clone(),
            cell(member.instance.as_ref(), "-"),
            member.client_id.clone(),
            member.host.clone(),
            cell(member.partitions, "-"),
        ]);
    }
    table
}

fn task_table(group: &Description) -> Table {
    let list = |tasks: &[String]| cell((!tasks.is_empty()).then(|| tasks.join(",")), "-");
    let mut table = Table::new(&["MEMBER", "PROCESS", "ACTIVE TASKS", "STANDBY TASKS"]);
    for Member { id, tasks, .. } in &group.members {
        if let Some(Tasks { process_id, active, standby }) = tasks {
            table.row(vec![id.clone(), process_id.clone(), list(active), list(standby)]);
        }
    }
    table
}
