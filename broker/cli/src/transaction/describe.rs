//! `millstream transaction describe`.

use client::admin::transactions::now_ms;
use protocol::messages::describe_transactions_response::TransactionState;
use serde::Serialize;

use super::no_such_id;
use crate::brokers::Brokers;
use crate::failure::Failure;
use crate::output::{JSON_VERSION, Output, Table};

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream transaction describe billing-1
  millstream transaction describe billing-1 --json | jq '.transactions[0].partitions'")]
pub(crate) struct Arguments {
    /// The transactional IDs to describe
    #[arg(required_unless_present = "transactional_id", value_name = "ID")]
    ids: Vec<String>,
    /// A transactional ID, as in Kafka's scripts; may be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Listing {
    version: u32,
    transactions: Vec<Description>,
}

#[derive(Serialize)]
struct Description {
    id: String,
    state: String,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    /// How long the transaction has been open. Null if none is open.
    open_ms: Option<i64>,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Partition {
    topic: String,
    index: i32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut client = arguments.brokers.connect()?;
    let mut transactions = Vec::new();
    for id in arguments.ids.iter().chain(&arguments.transactional_id) {
        let found = client.retry(|client| client.transaction(id))?;
        transactions.push(description(found.ok_or_else(|| no_such_id(id))?));
    }
    let mut output = Output::stdout();
    if arguments.json {
        output.json(&Listing { version: JSON_VERSION, transactions })?;
        return output.flush();
    }
    for (count, it) in transactions.iter().enumerate() {
        if count > 0 {
            output.line("")?;
        }
        print(&mut output, it)?;
    }
    output.flush()
}

fn description(found: TransactionState) -> Description {
    let is_open = !found.topics.is_empty() && found.transaction_start_time_ms >= 0;
    let open_ms = is_open.then(|| (now_ms() - found.transaction_start_time_ms).max(0));
    let partitions = found.topics.into_iter().flat_map(|topic| {
        let name = topic.topic;
        topic.partitions.into_iter().map(move |index| Partition { topic: name.clone(), index })
    });
    Description {
        id: found.transactional_id,
        state: found.transaction_state,
        producer_id: found.producer_id,
        producer_epoch: found.producer_epoch,
        timeout_ms: found.transaction_timeout_ms,
        open_ms,
        partitions: partitions.collect(),
    }
}

fn print(output: &mut Output<'_>, it: &Description) -> Result<(), Failure> {
    let mut facts = Table::new(&["TRANSACTIONAL ID", &it.id]);
    for (fact, value) in [
        ("state", it.state.clone()),
        ("producer", it.producer_id.to_string()),
        ("epoch", it.producer_epoch.to_string()),
        ("timeout", format!("{} s", f64::from(it.timeout_ms) / 1_000.0)),
        ("open for", it.open_ms.map_or_else(|| "-".to_owned(), |ms| format!("{} s", ms / 1_000))),
    ] {
        facts.row(vec![fact.to_owned(), value]);
    }
    output.table(&facts)?;
    for partition in &it.partitions {
        output.line(&format!("{} [{}]", partition.topic, partition.index))?;
    }
    Ok(())
}
