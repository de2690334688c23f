//! `millstream cluster reassign --list` and `--verify`.

use client::Client;
use client::admin::survey::Survey;
use serde::Serialize;

use crate::cluster::directories::Directories;
use crate::cluster::moves::Move;
use crate::cluster::throttle::Throttle;
use crate::cluster::{format_partition, ids};
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(Serialize)]
struct InProgress<'a> {
    version: u32,
    reassignments: Vec<Reassignment<'a>>,
}

#[derive(Serialize)]
struct Reassignment<'a> {
    topic: &'a str,
    partition: i32,
    replicas: &'a [i32],
    adding: &'a [i32],
    removing: &'a [i32],
}

#[derive(Serialize)]
struct Verification<'a> {
    version: u32,
    partitions: Vec<Comparison<'a>>,
    throttles_cleared: bool,
}

#[derive(Serialize)]
struct Comparison<'a> {
    topic: &'a str,
    partition: i32,
    /// `complete`, `in progress` or `differs`.
    state: &'static str,
    replicas: &'a [i32],
    target: &'a [i32],
}

const COMPLETE: &str = "complete";
const IN_PROGRESS: &str = "in progress";
const DIFFERS: &str = "differs";

pub(super) fn list(survey: &Survey, is_json: bool) -> Result<(), Failure> {
    let mut table = Table::new(&["PARTITION", "REPLICAS", "ADDING", "REMOVING"]);
    let mut reassignments = Vec::new();
    for (key, it) in &survey.reassignments {
        let (replicas, adding, removing) = (replicas_of(survey, key), &it.adding, &it.removing);
        table.row(vec![format_partition(key), ids(replicas), ids(adding), ids(removing)]);
        reassignments.push(Reassignment { topic: &key.0, partition: key.1, replicas, adding, removing });
    }
    let mut output = Output::report();
    if is_json {
        output.json(&InProgress { version: JSON_VERSION, reassignments })?;
    } else if reassignments.is_empty() {
        output.line("No reassignments are in progress.")?;
    } else {
        output.table(&table)?;
    }
    output.flush()
}

pub(super) fn verify(
    client: &mut Client,
    survey: &Survey,
    listed: &[Move],
    is_json: bool,
    keeps_throttles: bool,
) -> Result<(), Failure> {
    let directories = Directories::query(client, listed)?;
    let partitions: Vec<Comparison<'_>> = listed.iter().map(|it| compare(survey, &directories, it)).collect();
    let count = |state| partitions.iter().filter(|it| it.state == state).count();
    let (in_progress, differing) = (count(IN_PROGRESS), count(DIFFERS));
    // The brokers' rates are shared by all reassignments.
    let clears = !keeps_throttles && in_progress == 0 && survey.reassignments.is_empty();
    let throttle = Throttle::for_topics(survey, listed.iter().map(|it| it.topic.clone()));
    let cleared = if clears { throttle.clear(client, survey) } else { Ok(()) };
    let throttles_cleared = clears && cleared.is_ok();
    let verification = Verification { version: JSON_VERSION, partitions, throttles_cleared };
    let printed = print(&verification, listed, &throttle, is_json);
    cleared?;
    if in_progress + differing == 0 {
        return printed;
    }
    let total = listed.len();
    Err(Failure::failed(format!(
        "of {total} partitions, {in_progress} in progress and {differing} not as listed"
    )))
}

fn compare<'a>(survey: &'a Survey, directories: &Directories, it: &'a Move) -> Comparison<'a> {
    let replicas = replicas_of(survey, &it.topic_partition());
    let state = if survey.reassignments.contains_key(&it.topic_partition()) || directories.is_moving(it) {
        IN_PROGRESS
    } else if replicas == it.after && directories.mismatch(it).is_none() {
        COMPLETE
    } else {
        DIFFERS
    };
    Comparison { topic: &it.topic, partition: it.partition, state, replicas, target: &it.after }
}

fn replicas_of<'a>(survey: &'a Survey, topic_partition: &(String, i32)) -> &'a [i32] {
    survey.partitions.get(topic_partition).map_or(&[], |it| it.replicas.as_slice())
}

fn print(
    found: &Verification<'_>,
    listed: &[Move],
    throttle: &Throttle,
    is_json: bool,
) -> Result<(), Failure> {
    let mut output = Output::report();
    if is_json {
        output.json(found)?;
        return output.flush();
    }
    let mut table = Table::new(&["PARTITION", "STATE", "REPLICAS", "TARGET"]);
    for (comparison, it) in found.partitions.iter().zip(listed) {
        let name = format_partition(&it.topic_partition());
        table.row(vec![name, comparison.state.to_owned(), ids(comparison.replicas), it.target()]);
    }
    output.table(&table)?;
    output.line(&match found.throttles_cleared {
        true => format!("\nCleared the throttles of {}.", throttle.resources()),
        false => "\nThrottles that are set stay set.".to_owned(),
    })?;
    output.flush()
}
