//! The part of `millstream topic describe` that only tiered topics have.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::admin::tiering::known;
use client::error::ClientError;
use protocol::messages::describe_tiering_response::TieredPartition;
use serde::Serialize;

use crate::cluster::format_size;
use crate::failure::Failure;
use crate::output::{Output, Table, cell, format_time};

/// What a partition's leader reports. A number is null if it is unknown.
#[derive(Serialize)]
pub(super) struct Tiering {
    local_start_offset: Option<u64>,
    last_tiered_offset: Option<u64>,
    local_bytes: Option<u64>,
    remote_segments: Option<u64>,
    remote_bytes: Option<u64>,
    copy_backlog_segments: Option<u64>,
    copy_backlog_bytes: Option<u64>,
    delete_backlog_segments: Option<u64>,
    last_error_ms: Option<u64>,
    last_error: Option<String>,
    is_failing: bool,
}

/// Returns the partitions of those leaders that respond.
pub(super) fn query(
    client: &mut Client,
    topic: &str,
    leaders: BTreeSet<i32>,
    errors: &mut Vec<ClientError>,
) -> BTreeMap<i32, Tiering> {
    let mut reported = Vec::new();
    for leader in leaders {
        match client.tiering_of(leader, topic) {
            Ok(partitions) => reported.extend(partitions),
            Err(error) => errors.push(error),
        }
    }
    // During an election two brokers may report a partition, and the newer leader wins.
    reported.sort_by_key(|it| it.leader_epoch);
    reported.into_iter().map(|it| (it.partition, it.into())).collect()
}

pub(super) fn print(output: &mut Output<'_>, partitions: &[(i32, &Tiering)]) -> Result<(), Failure> {
    let size = |bytes: Option<u64>| cell(bytes.map(format_size), "?");
    let mut table =
        Table::new(&["PARTITION", "LOCAL START", "LAST TIERED", "LOCAL", "REMOTE", "BACKLOG", "TIERING"]);
    for (index, it) in partitions {
        table.row(vec![
            index.to_string(),
            cell(it.local_start_offset, "?"),
            cell(it.last_tiered_offset, if it.remote_segments == Some(0) { "none" } else { "?" }),
            size(it.local_bytes),
            size(it.remote_bytes),
            size(it.copy_backlog_bytes),
            if it.is_failing { "failing" } else { "ok" }.to_owned(),
        ]);
    }
    output.table(&table)?;
    output.line("")?;
    if partitions.iter().all(|(_, it)| it.last_error.is_none()) {
        return Ok(());
    }
    let mut errors = Table::new(&["PARTITION", "TIME", "LAST ERROR"]);
    for (index, it) in partitions {
        if let Some((error, ms)) = it.last_error.clone().zip(it.last_error_ms) {
            errors.row(vec![index.to_string(), format_time(ms as i64), error]);
        }
    }
    output.table(&errors)?;
    output.line("")
}

impl From<TieredPartition> for Tiering {
    fn from(it: TieredPartition) -> Self {
        Self {
            local_start_offset: known(it.local_start_offset),
            last_tiered_offset: known(it.last_tiered_offset),
            local_bytes: known(it.local_bytes),
            remote_segments: known(it.remote_segments),
            remote_bytes: known(it.remote_bytes),
            copy_backlog_segments: known(it.copy_backlog_segments),
            copy_backlog_bytes: known(it.copy_backlog_bytes),
            delete_backlog_segments: known(it.delete_backlog_segments),
            last_error_ms: known(it.last_error_ms),
            last_error: it.last_error,
            is_failing: it.is_failing,
        }
    }
}
