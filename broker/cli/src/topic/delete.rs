//! `millstream topic delete`. Prompts for confirmation, because deletion cannot be undone.

use std::time::Duration;

use client::Client;
use client::admin::log_offsets::ranges;
use client::admin::{IfMissing, Target};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};

use super::topic_required;
use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::{Failure, report_all};
use crate::output::{Output, count};
use crate::selection::TopicSelection;

#[derive(clap::Args)]
#[command(group(topic_required()))]
#[command(after_help = "Examples:
  millstream topic delete orders
  millstream topic delete orders old-orders --yes
  millstream topic delete --regex 'test-.*' --dry-run")]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: TopicSelection,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    consent: Consent,
    /// Succeed if a topic does not exist
    #[arg(long)]
    if_exists: bool,
}

/// Each topic's name, and whether it was deleted.
type Deletions = Vec<(String, Result<(), ClientError>)>;

const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// Counting opens the log of every partition.
const COUNTED_PARTITIONS_MAX: usize = 2_000;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut output = Output::report();
    let names = selected_names(arguments)?;
    let word = match names.as_slice() {
        [] => return output.line("no topic matches").and_then(|()| output.flush()),
        [name] => name.as_str(),
        _ => "delete",
    };
    let mut client = arguments.brokers.connect()?;
    let records = match count_records(&client, &names) {
        Some(total) => format!("up to {}", count(total, "record")),
        None => "an unknown number of records".to_owned(),
    };
    let action = format!("deleting {} with {records}", names.join(", "));
    arguments.consent.announce(&action);
    let topics = Vec::from_iter(names.iter().map(String::as_str));
    let is_confirmed = arguments.consent.confirm_for_topics(&mut client, &topics, &action, word)?;
    let (deletions, done) = match is_confirmed {
        true => (delete(&mut client, &names)?, "deleted"),
        false => (look_up(&mut client, &names), "would be deleted"),
    };
    let mut failures = Vec::new();
    for (name, result) in deletions {
        match result {
            Ok(()) => output.message(&format!("{name} {done}"))?,
            Err(ClientError::NoSuchTopic(_)) if arguments.if_exists => {
                output.message(&format!("{name} does not exist"))?;
            }
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}

fn selected_names(arguments: &Arguments) -> Result<Vec<String>, Failure> {
    let selection = &arguments.selection;
    if !selection.is_regex() {
        return Ok(selection.names());
    }
    let mut client = arguments.brokers.connect()?;
    if arguments.if_exists {
        return selection.matches(&mut client);
    }
    Ok(selection.resolve(&mut client, false)?.into_iter().map(|topic| topic.name).collect())
}

/// Gives up early, because a topic must be deletable while its brokers hang.
fn count_records(client: &Client, names: &[String]) -> Option<u64> {
    let mut client = client.fork(&[], client.timeout().min(COUNT_TIMEOUT));
    let mut found = client.topics_named(names.iter().map(String::as_str)).ok()?;
    found.retain(|it| !matches!(it, Err(ClientError::NoSuchTopic(_))));
    let topics: Vec<_> = found.into_iter().collect::<Result<_, _>>().ok()?;
    if topics.iter().map(|(topic, _)| topic.partitions.len()).sum::<usize>() > COUNTED_PARTITIONS_MAX {
        return None;
    }
    let mut total = 0;
    for (topic, _) in &topics {
        let logs = ranges(&mut client, topic, &topic.indexes()).ok()?;
        total += logs.values().map(|log| log.end.abs_diff(log.start)).sum::<u64>();
    }
    Some(total)
}

fn delete(client: &mut Client, names: &[String]) -> Result<Deletions, ClientError> {
    let by_name = |name: &String| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: names.iter().map(by_name).collect(),
        timeout_ms: client.timeout_ms(),
        ..Default::default()
    };
    let response: DeleteTopicsResponse =
        client.retry(|client| client.request(Target::Any, &request, i16::MAX))?;
    let deletions = response.responses.into_iter().map(|it| {
        let name = it.name.unwrap_or_default();
        let what = || format!("cannot delete topic {name}");
        let result = match ErrorCode(it.error_code) {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Err(ClientError::NoSuchTopic(name.clone())),
            _ => ClientError::check(it.error_code, it.error_message.as_deref(), what),
        };
        (name, result)
    });
    Ok(deletions.collect())
}

fn look_up(client: &mut Client, names: &[String]) -> Deletions {
    names.iter().map(|name| (name.clone(), client.topic(name, IfMissing::Fail).map(drop))).collect()
}
