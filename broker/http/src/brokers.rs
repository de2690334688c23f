//! Sends one HTTP request's queries to the brokers that own their subjects: one Kafka request per broker,
//! however many partitions or groups it covers. A failure is an omission, not an error.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::cluster::Node;
use client::admin::{EARLIEST, EARLIEST_LOCAL, Isolation, LATEST, Target, Topic, TopicOperations};
use client::error::ClientError;
use client::omissions::{OmissionReason, Omissions};
use protocol::error_code::ErrorCode;
use protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use protocol::messages::fetch_response::PartitionData;
use protocol::messages::{FetchRequest, FetchResponse};
use schemars::JsonSchema;
use serde::Serialize;

use crate::caller::{Caller, MissingBroker};
use crate::error::ApiError;

pub(crate) struct Brokers<'c, 'a> {
    pub(crate) caller: &'c mut Caller<'a>,
    nodes: Vec<Node>,
    /// The brokers that did not respond. They are not tried again.
    failed: BTreeMap<i32, String>,
    omissions: Omissions,
    first_error: Option<ApiError>,
    /// When a fetch first found that its records were still on their way from the object store.
    downloading_since: Option<Instant>,
    /// When every broker that throttled a fetch may be tried again.
    throttled_until: Option<Instant>,
}

/// Flattened into each response that can be partial.
#[derive(Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Completeness {
    /// What is missing from this response, worst first. Empty if it is complete.
    pub(crate) omissions: Omissions,
    /// The messages of `omissions`.
    pub(crate) warnings: Vec<String>,
}

impl From<Omissions> for Completeness {
    fn from(omissions: Omissions) -> Self {
        Self { warnings: omissions.iter().map(|it| it.message.clone()).collect(), omissions }
    }
}

impl Completeness {
    /// The omissions of a query of every broker, together with `more`.
    pub(crate) fn of_missing(missing: &[MissingBroker], mut more: Omissions) -> Self {
        for it in missing {
            let is_denied = it.code.ends_with("_authorization_failed");
            let reason = if is_denied { OmissionReason::Denied } else { OmissionReason::Unavailable };
            more.add(reason, describe(it));
        }
        more.into()
    }
}

/// A topic and the index of one of its partitions.
pub(crate) type Log<'t> = (&'t Topic, i32);

/// What to fetch from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Read {
    pub(crate) offset: i64,
    pub(crate) bytes_max: i32,
}

pub(crate) struct Fetched {
    pub(crate) partition: PartitionData,
    /// Whether the broker had no batch at or after the offset. Otherwise, a response without a batch means
    /// that the batch did not fit, or is still being downloaded.
    pub(crate) is_exhausted: bool,
}

/// The partitions that one broker leads, by topic: each one's index and its position in the caller's list.
type Led<'t> = Vec<(&'t str, Vec<(i32, usize)>)>;

/// The size of one round of fetches, over all brokers. Each may exceed its share by one batch.
pub(crate) const FETCH_BYTES_MAX: i32 = 4 << 20;
/// The last Fetch version that identifies topics by name.
const FETCH_BY_NAME: i16 = 12;
const TOPIC_NAME_BYTES_MAX: usize = 249;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// A longer delay is checked again, since the quota may have been raised.
const THROTTLE_DELAY_MAX: Duration = Duration::from_secs(5);
/// A result is cached for this many times as long as it took, so a small cluster's is always fresh.
const LIFETIME_PER_COST: u32 = 30;
const LIFETIME_MAX: Duration = Duration::from_secs(15);

impl<'c, 'a> Brokers<'c, 'a> {
    pub(crate) fn new(caller: &'c mut Caller<'a>) -> Result<Self, ApiError> {
        let (_, nodes) = caller.client.retry(Client::nodes)?;
        Ok(Self {
            caller,
            nodes,
            failed: BTreeMap::new(),
            omissions: Omissions::default(),
            first_error: None,
            downloading_since: None,
            throttled_until: None,
        })
    }

    pub(crate) fn ids(&self) -> Vec<i32> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub(crate) fn omit(&mut self, reason: OmissionReason, message: String) {
        self.omissions.add(reason, message);
    }

    pub(crate) fn omissions(&mut self) -> &mut Omissions {
        &mut self.omissions
    }

    /// Records an error that affects only a part of the response.
    pub(crate) fn report(&mut self, error: ClientError) {
        self.omissions.add_error(&error);
        self.first_error.get_or_insert_with(|| error.into());
    }

    /// Fails with the first error, for a request that has nothing to return without the missing parts.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        self.first_error.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn into_completeness(self) -> Completeness {
        self.omissions.into()
    }

    /// Caches a result whose cost grows with the cluster, together with its omissions.
    pub(crate) fn cached<T: Any + Send + Sync>(
        &mut self,
        key: &str,
        compute: impl FnOnce(&mut Self) -> Result<T, ApiError>,
    ) -> Result<Arc<T>, ApiError> {
        if let Some(entry) = self.caller.cache.get::<(Arc<T>, Omissions)>(key) {
            self.omissions.extend(&entry.1);
            return Ok(entry.0.clone());
        }
        let (started, earlier) = (Instant::now(), mem::take(&mut self.omissions));
        let value = Arc::new(compute(self)?);
        let lifetime = (started.elapsed() * LIFETIME_PER_COST).min(LIFETIME_MAX);
        self.caller.cache.put(key, Arc::new((value.clone(), self.omissions.clone())), lifetime);
        self.omissions.extend(&earlier);
        Ok(value)
    }

    /// Runs `query` on the given brokers in parallel. Returns the results of those that succeed.
    pub(crate) fn query<T: Send>(
        &mut self,
        ids: impl IntoIterator<Item = i32>,
        query: impl Fn(&mut Client, i32) -> Result<T, ClientError> + Sync,
    ) -> Vec<(i32, T)> {
        let (mut nodes, mut failures) = (Vec::new(), Vec::new());
        for id in ids {
            match (self.failed.get(&id), self.nodes.iter().find(|node| node.id == id)) {
                (Some(why), _) => failures.push(why.clone()),
                (None, Some(node)) => nodes.push(node.clone()),
                (None, None) => failures.push(format!("broker {id} is down")),
            }
        }
        let all = self.caller.each_of(&nodes, query);
        for missing in all.missing {
            let why = describe(&missing);
            self.failed.insert(missing.broker, why.clone());
            failures.push(why);
        }
        for why in failures {
            self.first_error.get_or_insert_with(|| ApiError::unavailable(why.clone()));
            self.omit(OmissionReason::Unavailable, why);
        }
        all.results
    }

    /// Returns the start and end offsets of each log.
    pub(crate) fn ranges(&mut self, logs: &[Log<'_>], isolation: Isolation) -> Vec<Option<Range<i64>>> {
        let (starts, ends) = (self.offsets(logs, EARLIEST, isolation), self.offsets(logs, LATEST, isolation));
        starts.into_iter().zip(ends).map(|(start, end)| Some(start?..end?.max(start?))).collect()
    }

    /// Returns each log's offset at a ListOffsets timestamp.
    pub(crate) fn offsets(
        &mut self,
        logs: &[Log<'_>],
        timestamp: i64,
        isolation: Isolation,
    ) -> Vec<Option<i64>> {
        let led = self.by_leader(logs);
        let of_leader =
            |leader: i32| led[&leader].iter().flat_map(|(_, partitions)| partitions).map(|it| it.1);
        let responses = self.query(led.keys().copied(), |client, leader| {
            let queries = of_leader(leader).map(|at| (logs[at].0.name.as_str(), logs[at].1, timestamp));
            client.offsets_from(leader, &Vec::from_iter(queries), isolation)
        });
        let mut offsets = vec![None; logs.len()];
        for (at, result) in responses.into_iter().flat_map(|(leader, results)| of_leader(leader).zip(results))
        {
            offsets[at] = result.map_err(|error| self.report(error)).ok();
        }
        offsets
    }

    /// Fetches once from each log, without waiting for new records. Earlier logs get the bytes first.
    pub(crate) fn fetch(
        &mut self,
        logs: &[Log<'_>],
        reads: &[Read],
        isolation: Isolation,
    ) -> Vec<Option<Fetched>> {
        assert_eq!(logs.len(), reads.len(), "each log has one read");
        let mut led = self.by_leader(logs);
        led.retain(|leader, _| !self.is_throttled_by(*leader));
        let max_bytes = FETCH_BYTES_MAX / i32::try_from(led.len().max(1)).unwrap_or(i32::MAX);
        let responses = self.query(led.keys().copied(), |client, leader| {
            let request = fetch_request(&led[&leader], reads, max_bytes, isolation);
            let response: FetchResponse = client.request(Target::Node(leader), &request, FETCH_BY_NAME)?;
            if response.throttle_time_ms > 0 {
                // The broker reads nothing from this connection for that long, which would hold up a worker.
                client.disconnect();
            }
            ClientError::check(response.error_code, None, || "cannot fetch".to_owned())?;
            Ok(response)
        });
        let mut fetched: Vec<Option<Fetched>> = logs.iter().map(|_| None).collect();
        let positions = positions(logs);
        for (leader, response) in responses {
            let is_throttled = response.throttle_time_ms > 0;
            if is_throttled {
                let delay = Duration::from_millis(response.throttle_time_ms as u64).min(THROTTLE_DELAY_MAX);
                let until = Instant::now() + delay;
                self.caller.cache.put(&throttle_key(leader), Arc::new(until), delay);
                self.report_throttle(leader, until);
            }
            let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let is_exhausted =
                !is_throttled && partitions.all(|it| it.records.as_ref().is_none_or(|it| it.is_empty()));
            for topic in response.responses {
                for partition in topic.partitions {
                    let index = partition.partition_index;
                    let Some(at) = positions.get(&(topic.topic.as_str(), index)) else { continue };
                    let what = || format!("cannot read {} [{index}]", topic.topic);
                    match ClientError::check(partition.error_code, None, what) {
                        Ok(()) => fetched[*at] = Some(Fetched { partition, is_exhausted }),
                        Err(error) => self.report(error),
                    }
                }
            }
        }
        self.detect_downloads(logs, reads, &mut fetched);
        fetched
    }

    /// How long to wait before reading again, if a fetch was throttled.
    pub(crate) fn throttle_delay(&self) -> Option<Duration> {
        self.throttled_until.map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// The user's cache remembers a delay, so that a client that does not wait causes no further fetches.
    fn is_throttled_by(&mut self, broker: i32) -> bool {
        let until = self.caller.cache.get::<Instant>(&throttle_key(broker));
        until.inspect(|until| self.report_throttle(broker, **until)).is_some()
    }

    fn report_throttle(&mut self, broker: i32, until: Instant) {
        self.throttled_until = self.throttled_until.max(Some(until));
        let (what, code) =
            (format!("broker {broker} throttles reading"), ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        self.report(ClientError::Rejected { what, code, message: None });
    }

    /// A response that is empty because the object store is slow must not be taken for a gap in the log.
    fn detect_downloads(&mut self, logs: &[Log<'_>], reads: &[Read], fetched: &mut [Option<Fetched>]) {
        let is_gap = |at: &usize| {
            fetched[*at]
                .as_ref()
                .is_some_and(|it| it.is_exhausted && reads[*at].offset < it.partition.high_watermark)
        };
        let (gaps, their_logs): (Vec<usize>, Vec<Log<'_>>) =
            (0..logs.len()).filter(is_gap).map(|at| (at, logs[at])).unzip();
        if gaps.is_empty() {
            return;
        }
        for (at, local_start) in
            gaps.into_iter().zip(self.offsets(&their_logs, EARLIEST_LOCAL, Isolation::ReadUncommitted))
        {
            match local_start {
                None => fetched[at] = None,
                Some(start) if reads[at].offset >= start => {}
                Some(_)
                    if self.downloading_since.get_or_insert_with(Instant::now).elapsed()
                        < DOWNLOAD_TIMEOUT =>
                {
                    fetched[at].iter_mut().for_each(|it| it.is_exhausted = false);
                }
                Some(_) => {
                    let (topic, index) = logs[at];
                    let why =
                        format!("{} [{index}] is still being downloaded from the object store", topic.name);
                    self.first_error.get_or_insert_with(|| ApiError::unavailable(why.clone()));
                    self.omit(OmissionReason::Unavailable, why);
                    fetched[at] = None;
                }
            }
        }
    }

    fn by_leader<'t>(&mut self, logs: &[Log<'t>]) -> BTreeMap<i32, Led<'t>> {
        let mut by_leader: BTreeMap<i32, Led<'t>> = BTreeMap::new();
        for (at, &(topic, index)) in logs.iter().enumerate() {
            match topic.leader(index).map(|leader| by_leader.entry(leader).or_default()) {
                Ok(led) => match led.last_mut() {
                    Some((name, partitions)) if *name == topic.name => partitions.push((index, at)),
                    _ => led.push((&topic.name, vec![(index, at)])),
                },
                Err(error) => self.report(error),
            }
        }
        by_leader
    }
}

impl Read {
    /// Makes space for a batch that did not fit.
    pub(crate) fn grown(bytes_max: i32) -> i32 {
        bytes_max.saturating_mul(4).min(FETCH_BYTES_MAX)
    }
}

impl Fetched {
    pub(crate) fn records(&self) -> &[u8] {
        self.partition.records.as_deref().unwrap_or_default()
    }
}

/// Describes one topic, without creating it.
pub(crate) fn find_topic(client: &mut Client, name: &str) -> Result<(Topic, TopicOperations), ApiError> {
    if name.len() > TOPIC_NAME_BYTES_MAX {
        return Err(ApiError::bad_request(format!("a topic name has at most {TOPIC_NAME_BYTES_MAX} bytes")));
    }
    let missing = || Err(ClientError::NoSuchTopic(name.to_owned()));
    Ok(client.retry(|client| client.topics_named([name])?.pop().unwrap_or_else(missing))?)
}

fn describe(MissingBroker { broker, message, .. }: &MissingBroker) -> String {
    match message.starts_with(&format!("broker {broker} ")) {
        true => message.clone(),
        false => format!("no result from broker {broker}: {message}"),
    }
}

fn throttle_key(broker: i32) -> String {
    format!("throttled by {broker}")
}

fn positions<'t>(logs: &[Log<'t>]) -> BTreeMap<(&'t str, i32), usize> {
    logs.iter().enumerate().map(|(at, &(topic, index))| ((topic.name.as_str(), index), at)).collect()
}

fn fetch_request(led: &Led<'_>, reads: &[Read], max_bytes: i32, isolation: Isolation) -> FetchRequest {
    let partition = |&(partition, at): &(i32, usize)| FetchPartition {
        partition,
        fetch_offset: reads[at].offset,
        partition_max_bytes: reads[at].bytes_max,
        ..Default::default()
    };
    let topics = led.iter().map(|(name, partitions)| FetchTopic {
        topic: (*name).to_owned(),
        partitions: partitions.iter().map(partition).collect(),
        ..Default::default()
    });
    FetchRequest {
        max_bytes,
        isolation_level: isolation.level(),
        topics: topics.collect(),
        ..Default::default()
    }
}
