//! What the cores of all brokers use their memory for.

use std::collections::BTreeMap;

use client::error::ClientError;
use client::omissions::OmissionReason;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_activity_response::CoreMemory;
use schemars::JsonSchema;
use serde::Serialize;

use super::activity::unresponsive;
use crate::brokers::Completeness;
use crate::caller::{BrokerResults, Caller, MissingBroker};
use crate::error::ApiError;
use crate::route::{Empty, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/v1/memory", "Each broker's memory limit, and each core's memory by use", describe)]
}

#[derive(Serialize, JsonSchema)]
struct Memory {
    brokers: Vec<BrokerMemory>,
    missing: Vec<MissingBroker>,
    #[serde(flatten)]
    completeness: Completeness,
}

#[derive(Serialize, JsonSchema)]
struct BrokerMemory {
    broker: i32,
    limit_bytes: u64,
    cores: Vec<MemoryUsage>,
}

/// Waits, hits and misses count from the broker's start.
#[derive(Serialize, JsonSchema)]
struct MemoryUsage {
    core: i32,
    /// By use, as in the metric `millstream_memory_used_bytes`.
    used_bytes: BTreeMap<String, u64>,
    /// How often work had to borrow memory or wait for it, by use.
    waits: BTreeMap<String, u64>,
    cache_hit_bytes: u64,
    cache_miss_bytes: u64,
    /// The age of the oldest cached write.
    cache_recent_seconds: u64,
}

fn describe(caller: &mut Caller<'_>, _: Empty) -> Result<Memory, ApiError> {
    // A denial fails the whole request.
    let BrokerResults { results, missing } =
        caller.each_broker(|client, node| match client.memory_of(node) {
            Err(denial @ ClientError::Rejected { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED, .. }) => {
                Ok(Err(denial))
            }
            response => response.map(Ok),
        })?;
    let (mut brokers, mut silent, mut older) = (Vec::new(), Vec::new(), Vec::new());
    for (broker, response) in results {
        let response = response?;
        if response.cores.is_empty() {
            older.push(broker);
            continue;
        }
        let mut cores = Vec::new();
        for (core, report) in (0..).zip(response.cores) {
            match report.memory {
                Some(memory) => cores.push(MemoryUsage::of(core, memory)),
                None => silent.push((broker, core)),
            }
        }
        brokers.push(BrokerMemory { broker, limit_bytes: response.limit_bytes, cores });
    }
    let mut omissions = unresponsive(silent.into_iter());
    for broker in older {
        omissions
            .add(OmissionReason::Unavailable, format!("broker {broker} is too old to report its memory"));
    }
    Ok(Memory { brokers, completeness: Completeness::of_missing(&missing, omissions), missing })
}

impl MemoryUsage {
    fn of(core: i32, it: CoreMemory) -> Self {
        Self {
            core,
            used_bytes: it.used_bytes.into_iter().map(|it| (it.name, it.value)).collect(),
            waits: it.waits.into_iter().map(|it| (it.name, it.value)).collect(),
            cache_hit_bytes: it.cache_hit_bytes,
            cache_miss_bytes: it.cache_miss_bytes,
            cache_recent_seconds: it.cache_recent_seconds,
        }
    }
}
