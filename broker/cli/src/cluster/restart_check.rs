//! `millstream cluster restart-check`.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Client;
use client::admin::Retries;
use cluster::restart::{self, PartitionState, Verdict};
use serde::Serialize;

use super::{format_partition, ids, note, voters};
use crate::brokers::Brokers;
use crate::completeness::Completeness;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};
use crate::selection::node_of_broker;
use crate::time::duration_within;

#[derive(clap::Args)]
#[command(
    after_help = "Exits with 0 only if, without the node, every partition has a leader and at least its \
         min.insync.replicas, and the controller quorum has a caught-up majority. The check reserves \
         nothing, so stop one node at a time.\n\nExamples:\n  millstream cluster restart-check 2\n  \
         millstream cluster restart-check 2 --wait 5m && systemctl restart millstream"
)]
pub(crate) struct Arguments {
    /// The node.id of a broker or controller
    id: i32,
    /// Repeat the check until it passes, for at most this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration_within("0", "24 hours"))]
    #[arg(num_args = 0..=1, default_missing_value = "10m")]
    wait: Option<Duration>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(Serialize)]
struct Listing<'a> {
    version: u32,
    node: i32,
    is_safe: bool,
    /// Null if the quorum keeps its majority.
    quorum: Option<Remainder<'a>>,
    /// Worst first.
    partitions: Vec<Row<'a>>,
    #[serde(flatten)]
    completeness: &'a Completeness,
}

/// The caught-up voters or in-sync replicas that would be left, and how many are required.
#[derive(Serialize)]
struct Remainder<'a> {
    remaining: &'a [i32],
    needed: usize,
}

#[derive(Serialize)]
struct Row<'a> {
    topic: &'a str,
    partition: i32,
    #[serde(flatten)]
    remainder: Remainder<'a>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (id, mut client) = (arguments.id, arguments.brokers.connect()?);
    check_exists(&mut client, id)?;
    let completeness = find_hidden_topics(&mut client, id)?;
    let (mut retries, mut is_noted) = (Retries::new(arguments.wait.unwrap_or_default()), false);
    let (mut verdict, problems) = loop {
        let verdict = check(&mut client, id)?;
        let problems = verdict.problems();
        if problems.is_empty() || !retries.wait() {
            break (verdict, problems);
        }
        if !std::mem::replace(&mut is_noted, true) {
            note(format_args!("waiting, because without node {id}, {}", problems.join("; ")));
        }
    };
    verdict.partitions.sort_by_key(|it| it.remaining.len());
    print(id, &verdict, &completeness, arguments.json)?;
    if problems.is_empty() {
        return completeness.check();
    }
    Err(Failure::failed(format!("node {id} cannot be stopped safely: {}", problems.join("; "))).hint(
        "`millstream cluster status` shows what is down or catching up; if nothing is, there are too few \
         replicas or voters, which `millstream cluster grow` adds",
    ))
}

/// Any cluster can do without a mistyped node.
fn check_exists(client: &mut Client, id: i32) -> Result<(), Failure> {
    let ((_, brokers), quorum) = (client.retry(Client::nodes)?, client.retry(Client::quorum)?);
    let mut replicas = quorum.voters.iter().chain(&quorum.observers);
    if brokers.iter().any(|it| it.id == id) || replicas.any(|it| it.id == id) {
        return Ok(());
    }
    Err(Failure::failed(format!("there is no node {id}")).hint("`millstream cluster status` shows the nodes"))
}

/// A node that does not list its replicas is down already, or only a controller.
fn find_hidden_topics(client: &mut Client, id: i32) -> Result<Completeness, Failure> {
    let listed: BTreeSet<String> = client.retry(Client::topics)?.into_iter().map(|it| it.name).collect();
    let node = node_of_broker(client, id).unwrap_or(id);
    let stored = client.log_dirs_of(node, None).unwrap_or_default().into_iter().flat_map(|dir| dir.topics);
    let unlisted: Vec<String> = stored.map(|it| it.name).filter(|name| !listed.contains(name)).collect();
    let mut completeness = Completeness::default();
    completeness.add_hidden_topics(client, &unlisted)?;
    Ok(completeness)
}

fn check(client: &mut Client, id: i32) -> Result<Verdict, Failure> {
    // Order: the observation takes time, so the partitions are read after it.
    let quorum = voters::observe(client, |it| it.risk_of_stopping(id).is_none())?;
    let mut topics = client.retry(Client::topics)?;
    let min_isr =
        client.retry(|client| client.min_insync_replicas(topics.iter().map(|it| it.name.clone())))?;
    if min_isr.len() < topics.len() {
        // A topic may have been deleted in between.
        let existing: BTreeSet<_> = client.retry(Client::topics)?.into_iter().map(|it| it.name).collect();
        topics.retain(|it| existing.contains(&it.name));
    }
    if let Some(topic) = topics.iter().find(|it| !min_isr.contains_key(&it.name)) {
        let failure = Failure::failed(format!("cannot read min.insync.replicas of topic {}", topic.name));
        return Err(failure.hint("the check needs the permission DESCRIBE_CONFIGS on all topics"));
    }
    let partitions = topics.iter().flat_map(|topic| {
        let min_insync_replicas = min_isr[&topic.name];
        topic.partitions.iter().map(move |it| PartitionState {
            topic: &topic.name,
            index: it.index,
            has_leader: it.leader.is_some(),
            replicas: it.replicas.len(),
            isr: &it.isr,
            min_insync_replicas,
        })
    });
    Ok(restart::check(id, &quorum, partitions))
}

fn print(node: i32, verdict: &Verdict, completeness: &Completeness, is_json: bool) -> Result<(), Failure> {
    let is_safe = verdict.problems().is_empty() && completeness.omissions.is_empty();
    let mut output = Output::report();
    if is_json {
        let quorum =
            verdict.quorum.as_ref().map(|it| Remainder { remaining: &it.remaining, needed: it.needed });
        let rows = verdict.partitions.iter().map(|it| Row {
            topic: &it.topic,
            partition: it.index,
            remainder: Remainder { remaining: &it.remaining, needed: it.needed },
        });
        output.json(&Listing {
            version: JSON_VERSION,
            node,
            is_safe,
            quorum,
            partitions: rows.collect(),
            completeness,
        })?;
    } else if is_safe {
        output.line(&format!("Node {node} can be stopped."))?;
    } else {
        let mut table = Table::new(&["AT RISK", "REMAINING", "NEEDED"]);
        if let Some(it) = &verdict.quorum {
            table.row(vec!["controller quorum".to_owned(), ids(&it.remaining), it.needed.to_string()]);
        }
        for it in &verdict.partitions {
            let name = format_partition(&(it.topic.clone(), it.index));
            table.row(vec![name, ids(&it.remaining), it.needed.to_string()]);
        }
        output.table(&table)?;
    }
    output.flush()
}
