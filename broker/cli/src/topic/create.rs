//! `millstream topic create`.

use client::admin::Target;
use client::error::ClientError;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use protocol::messages::create_topics_response::CreatableTopicResult;
use protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use settings::units::to_plain_value;

use super::assignment::Assignment;
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::{Output, count};
use crate::selection::distinct;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream topic create orders
  millstream topic create orders -p 12 -r 3 -c retention.ms=7d -c segment.bytes=256MiB
  millstream topic create orders --replica-assignment 1:2,2:3,3:1
  millstream topic create users --config cleanup.policy=compact --if-not-exists")]
pub(crate) struct Arguments {
    /// The topics to create
    #[arg(required_unless_present = "topic", value_name = "TOPIC")]
    names: Vec<String>,
    /// A topic, as in Kafka's scripts; may be repeated
    #[arg(short, long, value_name = "TOPIC")]
    topic: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Number of partitions; defaults to the broker's num.partitions
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition; defaults to the broker's default.replication.factor
    #[arg(short, long, alias = "replicas", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// The brokers of each partition, with the preferred leader first: 1:2,2:3 is two partitions
    #[arg(long, value_name = "BROKERS", conflicts_with_all = ["partitions", "replication_factor"])]
    replica_assignment: Option<Assignment>,
    /// A topic setting, with Kafka's name; sizes and durations may have units; may be repeated
    #[arg(short, long = "config", alias = "topic-config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<(String, String)>,
    /// Succeed if the topic already exists, even with a different configuration
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating anything
    #[arg(long)]
    dry_run: bool,
}

/// Lets the controller choose the default.
const DEFAULT: i16 = -1;

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let names = distinct(arguments.names.iter().chain(&arguments.topic));
    let request = CreateTopicsRequest {
        topics: names.iter().map(|name| creatable(arguments, name)).collect(),
        timeout_ms: client.timeout_ms(),
        validate_only: arguments.dry_run,
    };
    let response: CreateTopicsResponse =
        client.retry(|client| client.request(Target::Any, &request, i16::MAX))?;
    let mut output = Output::report();
    let mut failures = Vec::new();
    for result in &response.topics {
        let existed = ErrorCode(result.error_code) == ErrorCode::TOPIC_ALREADY_EXISTS;
        if existed && arguments.if_not_exists {
            output.line(&format!("{} exists", result.name))?;
            continue;
        }
        let what = || format!("cannot create topic {}", result.name);
        match ClientError::check(result.error_code, result.error_message.as_deref(), what) {
            Ok(()) => output.line(&format_result(arguments, result))?,
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}

fn creatable(arguments: &Arguments, name: &str) -> CreatableTopic {
    let config = |(name, value): &(String, String)| CreatableTopicConfig {
        name: name.clone(),
        value: Some(value.clone()),
    };
    let assignment = |(partition_index, ids): (i32, &Vec<i32>)| CreatableReplicaAssignment {
        partition_index,
        broker_ids: ids.clone(),
    };
    let replicas = arguments.replica_assignment.iter().flat_map(|assignment| &assignment.0);
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: arguments.partitions.unwrap_or(DEFAULT.into()),
        replication_factor: arguments.replication_factor.unwrap_or(DEFAULT),
        configs: arguments.configs.iter().map(config).collect(),
        assignments: (0..).zip(replicas).map(assignment).collect(),
    }
}

fn format_result(arguments: &Arguments, result: &CreatableTopicResult) -> String {
    let done = if arguments.dry_run { "could be created" } else { "created" };
    // Responses before version 5 do not include the counts.
    match (result.num_partitions, result.replication_factor) {
        (partitions @ 1.., replicas @ 1..) => {
            let (partitions, replicas) =
                (count(partitions as u64, "partition"), count(replicas as u64, "replica"));
            format!("{} {done}: {partitions}, {replicas}", result.name)
        }
        _ => format!("{} {done}", result.name),
    }
}

/// Parses `KEY=VALUE`. The value may be empty or contain another `=`.
fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), to_plain_value(key.trim(), value)?))
        }
        _ => Err("expected KEY=VALUE, such as retention.ms=86400000".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_split_at_the_first_equals_sign() {
        let is =
            |text, key: &str, value: &str| assert_eq!(setting(text), Ok((key.to_owned(), value.to_owned())));
        is("retention.ms=1000", "retention.ms", "1000");
        is(" a = b=c", "a", " b=c");
        is("a=", "a", "");
        assert!(setting("retention.ms").is_err() && setting("=1").is_err());
    }
}
