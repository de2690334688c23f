//! Transactions: those that a coordinator knows, and hanging ones, which are open only in a partition.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Client;
use client::admin::hanging::{History, objection};
use client::admin::transactions::{OpenTransaction, TransactionListing, now_ms};
use client::admin::{IfMissing, Target, Topic};
use client::error::ClientError;
use client::omissions::{OmissionReason, Omissions};
use protocol::error_code::ErrorCode;
use protocol::messages::describe_producers_request::TopicRequest;
use protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Completeness;
use crate::caller::{BrokerResults, Caller, MissingBroker};
use crate::error::ApiError;
use crate::page::{Paging, PartialPage, SortKey};
use crate::route::{Empty, Route};

/// The default of `transaction.max.timeout.ms`.
const SILENT_MS_DEFAULT: u32 = 900_000;
/// The search visits every partition.
const HANGING_LIFETIME: Duration = Duration::from_secs(30);
/// The most partitions in one DescribeProducers request, which must complete within a short timeout.
const PARTITIONS_PER_REQUEST: usize = 500;
/// Each takes two requests.
const DESCRIBED_MAX: usize = 200;

const SORT_KEYS: &[SortKey<TransactionListing>] = &[
    ("id", |a, b| a.id.cmp(&b.id)),
    ("state", |a, b| a.state.cmp(&b.state)),
    ("producer_id", |a, b| a.producer_id.cmp(&b.producer_id)),
    ("coordinator", |a, b| a.coordinator.cmp(&b.coordinator)),
];

pub(crate) fn routes() -> Vec<Route> {
    let hanging_summary = "The transactions that are open in a partition but unknown to every coordinator";
    vec![
        Route::get("/v1/transactions", "The transactional IDs, with their open transactions", list),
        Route::post("/v1/transactions/abort", "Abort a transaction, and fence its producer", abort),
        Route::get("/v1/transactions/hanging", hanging_summary, list_hanging),
        Route::post(
            "/v1/transactions/hanging/abort",
            "Abort a hanging transaction, unless its coordinator recorded a commit",
            abort_hanging,
        ),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct ListParams {
    /// Keeps the IDs in this state, such as `Ongoing`.
    state: Option<String>,
    #[serde(flatten)]
    paging: Paging,
}

#[derive(Serialize, JsonSchema)]
struct Transactions {
    #[serde(flatten)]
    page: PartialPage<Transaction>,
    /// The brokers whose transactional IDs are not listed.
    missing: Vec<MissingBroker>,
}

#[derive(Serialize, JsonSchema)]
struct Transaction {
    id: String,
    state: String,
    producer_id: String,
    coordinator: i32,
    /// Null unless a transaction is open and is among the first 200 of the page, like `timeout_ms`.
    started_ms: Option<i64>,
    timeout_ms: Option<i32>,
    /// The partitions of the open transaction, as `topic-partition`.
    partitions: Vec<String>,
}

fn list(caller: &mut Caller<'_>, ListParams { state, paging }: ListParams) -> Result<Transactions, ApiError> {
    let BrokerResults { results, missing } =
        caller.each_broker(|it, node| it.transactional_ids_of(node, None))?;
    paging.check_rows(&Completeness::of_missing(&missing, Omissions::default()).omissions)?;
    let mut ids: Vec<_> = results.into_iter().flat_map(|(_, ids)| ids).collect();
    ids.retain(|it| {
        paging.matches(&it.id) && state.as_ref().is_none_or(|s| s.eq_ignore_ascii_case(&it.state))
    });
    ids.sort_by(|a, b| a.id.cmp(&b.id));
    paging.sort(&mut ids, SORT_KEYS)?;
    let (mut described_left, mut omissions) = (DESCRIBED_MAX, Omissions::default());
    let page = paging.page(ids)?.map(|it| {
        let is_open = it.state == "Ongoing" || it.state.starts_with("Prepare");
        let described = (is_open && described_left > 0).then(|| caller.client.transaction(&it.id));
        match &described {
            Some(Ok(_)) => described_left -= 1,
            Some(Err(error)) => {
                omissions.add_error(error);
                // The others would likely wait for the same timeout.
                described_left = 0;
            }
            None if is_open => {
                omissions.add(OmissionReason::Limit, "some open transactions lack their details")
            }
            None => {}
        }
        let open = described.and_then(Result::ok).flatten().filter(|it| it.transaction_start_time_ms >= 0);
        let topics = open.iter().flat_map(|it| &it.topics);
        let partitions =
            topics.flat_map(|it| it.partitions.iter().map(|index| format!("{}-{index}", it.topic)));
        Transaction {
            id: it.id,
            state: it.state,
            producer_id: it.producer_id.to_string(),
            coordinator: it.coordinator,
            started_ms: open.as_ref().map(|it| it.transaction_start_time_ms),
            timeout_ms: open.as_ref().map(|it| it.transaction_timeout_ms),
            partitions: partitions.collect(),
        }
    });
    Ok(Transactions { page: page.partial(Completeness::of_missing(&missing, omissions)), missing })
}

#[derive(Deserialize, JsonSchema)]
struct AbortParams {
    /// The transactional ID.
    id: String,
}

fn abort(caller: &mut Caller<'_>, AbortParams { id }: AbortParams) -> Result<Empty, ApiError> {
    // Order: fencing would create an unknown ID.
    let found = caller.client.retry(|client| client.transaction(&id))?;
    let found = found.ok_or_else(|| ApiError::not_found(format!("there is no transactional id {id}")))?;
    if found.transaction_state != "Ongoing" {
        let state = found.transaction_state;
        return Err(ApiError::conflict(format!("{id} has no transaction to abort; its state is {state}")));
    }
    caller.client.retry(|client| client.fence_producer(&id))?;
    Ok(Empty {})
}

#[derive(Deserialize, JsonSchema)]
struct HangingParams {
    /// Search only this topic. The result for all topics is up to 30 s old.
    topic: Option<String>,
    /// The least time since the producer's last write; 15 minutes by default.
    silent_ms: Option<u32>,
    #[serde(flatten)]
    paging: Paging,
}

#[derive(Serialize, JsonSchema)]
struct HangingTransactions {
    #[serde(flatten)]
    page: PartialPage<HangingTransaction>,
    /// How many partitions were not searched, because no leader responded or the user may not read them.
    skipped_partitions: usize,
}

#[derive(Serialize, JsonSchema)]
struct HangingTransaction {
    topic: String,
    partition: i32,
    producer_id: String,
    producer_epoch: i16,
    /// `read_committed` consumers cannot read past this offset.
    start_offset: i64,
    last_write_ms: i64,
}

fn list_hanging(caller: &mut Caller<'_>, params: HangingParams) -> Result<HangingTransactions, ApiError> {
    let HangingParams { topic, silent_ms, paging } = params;
    let (mut found, skipped_partitions, completeness) = match topic {
        Some(topic) => find_hanging(caller, Some(&topic), silent_ms)?,
        None => {
            let key = format!("hanging transactions {silent_ms:?}");
            (*caller.cached(&key, HANGING_LIFETIME, |it| find_hanging(it, None, silent_ms))?).clone()
        }
    };
    found.retain(|it| paging.matches(&it.topic));
    let keys: &[SortKey<OpenTransaction>] = &[
        ("topic", |a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index))),
        ("last_write_ms", |a, b| a.last_write_ms.cmp(&b.last_write_ms)),
    ];
    paging.sort(&mut found, keys)?;
    let page = paging.page(found)?.map(|it| HangingTransaction {
        topic: it.topic,
        partition: it.index,
        producer_id: it.producer_id.to_string(),
        producer_epoch: it.producer_epoch,
        start_offset: it.start_offset,
        last_write_ms: it.last_write_ms,
    });
    paging.check_rows(&completeness.omissions)?;
    Ok(HangingTransactions { page: page.partial(completeness), skipped_partitions })
}

fn silent_for(silent_ms: Option<u32>) -> Duration {
    Duration::from_millis(silent_ms.unwrap_or(SILENT_MS_DEFAULT).into())
}

/// Also returns the number of partitions that were not searched, and why.
fn find_hanging(
    caller: &mut Caller<'_>,
    topic: Option<&str>,
    silent_ms: Option<u32>,
) -> Result<(Vec<OpenTransaction>, usize, Completeness), ApiError> {
    let mut topics = match topic {
        Some(name) => vec![caller.client.topic(name, IfMissing::Fail)?],
        None => caller.client.retry(Client::topics)?,
    };
    let cutoff_ms = now_ms() - silent_for(silent_ms).as_millis() as i64;
    let results = caller.each_broker(|client, node| search_leader(client, node, &topics, cutoff_ms))?.results;
    let total: usize = topics.iter().map(|it| it.partitions.len()).sum();
    let searched: usize = results.iter().map(|(_, it)| it.searched).sum();
    let denied: usize = results.iter().map(|(_, it)| it.denied).sum();
    let (skipped, mut omissions) = (total.saturating_sub(searched), Omissions::default());
    for (reason, count, why) in [
        (OmissionReason::Unavailable, skipped.saturating_sub(denied), "no leader responded"),
        (OmissionReason::Denied, denied, "you may not read them"),
    ] {
        if count > 0 {
            omissions.add(reason, format!("{count} of {total} partitions were not searched, because {why}"));
        }
    }
    let suspects: BTreeSet<_> = results.into_iter().flat_map(|(_, it)| it.suspects).collect();
    for Topic { name, partitions, .. } in &mut topics {
        partitions.retain(|it| suspects.contains(&(name.clone(), it.index)));
    }
    Ok((caller.client.hanging_transactions(&topics, silent_for(silent_ms))?, skipped, omissions.into()))
}

#[derive(Default)]
struct LeaderSearch {
    searched: usize,
    denied: usize,
    /// The partitions with an open transaction whose producer is silent.
    suspects: Vec<(String, i32)>,
}

fn search_leader(
    client: &mut Client,
    node: i32,
    topics: &[Topic],
    last_write_cutoff_ms: i64,
) -> Result<LeaderSearch, ClientError> {
    let mut led = Vec::new();
    for topic in topics {
        let partitions = topic.partitions.iter().filter(|it| it.leader == Some(node));
        led.extend(partitions.map(|it| (&topic.name, it.index)));
    }
    let mut search = LeaderSearch::default();
    for chunk in led.chunks(PARTITIONS_PER_REQUEST) {
        let topics = chunk.chunk_by(|a, b| a.0 == b.0).map(|same| TopicRequest {
            name: same[0].0.clone(),
            partition_indexes: same.iter().map(|it| it.1).collect(),
        });
        let request = DescribeProducersRequest { topics: topics.collect() };
        let response: DescribeProducersResponse = client.request(Target::Node(node), &request, i16::MAX)?;
        for topic in &response.topics {
            let denial = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
            search.denied += topic.partitions.iter().filter(|it| it.error_code == denial).count();
            for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                search.searched += 1;
                let mut open =
                    partition.active_producers.iter().filter(|it| it.current_txn_start_offset >= 0);
                if open.any(|it| it.last_timestamp <= last_write_cutoff_ms) {
                    search.suspects.push((topic.name.clone(), partition.partition_index));
                }
            }
        }
    }
    Ok(search)
}

#[derive(Deserialize, JsonSchema)]
struct AbortHangingParams {
    topic: String,
    partition: i32,
    producer_id: String,
    /// The least time since the producer's last write; 15 minutes by default.
    silent_ms: Option<u32>,
}

fn abort_hanging(caller: &mut Caller<'_>, params: AbortHangingParams) -> Result<Empty, ApiError> {
    let AbortHangingParams { topic, partition, producer_id, silent_ms } = params;
    let mut described = caller.client.topic(&topic, IfMissing::Fail)?;
    described.leader(partition)?;
    described.partitions.retain(|it| it.index == partition);
    let mut found = caller.client.hanging_transactions(&[described], silent_for(silent_ms))?;
    found.retain(|it| it.producer_id.to_string() == producer_id);
    let Some(open) = found.first() else {
        let message = format!("producer {producer_id} has no hanging transaction in {topic}-{partition}");
        return Err(ApiError::not_found(message));
    };
    if let Some((why, hint)) = objection(open, History::read(caller.client, &found)?.of(open), false) {
        return Err(ApiError::conflict(format!("{why}; {hint}")));
    }
    caller.client.retry(|client| client.write_marker(open, false))?;
    Ok(Empty {})
}
