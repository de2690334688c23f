//! `millstream topic delete`. Prompts for confirmation, because deletion cannot be undone.

use client::Client;
use client::admin::{IfMissing, Target};
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};

use super::topic_required;
use crate::brokers::Brokers;
use crate::consent::Consent;
use crate::failure::{Failure, report_all};
use crate::output::Output;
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

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut output = Output::report();
    let names = selected_names(arguments)?;
    let word = match names.as_slice() {
        [] => return output.line("no topic matches").and_then(|()| output.flush()),
        [name] => name.as_str(),
        _ => "delete",
    };
    let is_confirmed = arguments.consent.confirm(&format!("deleting {}", names.join(", ")), word)?;
    let mut client = arguments.brokers.connect()?;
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
