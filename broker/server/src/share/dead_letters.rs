//! Writes dead letters (KIP-1191) to the leader of their topic's partition, on this broker or another.
//!
//! A letter is written with acks=all and without a producer id, so a retry or a failover can duplicate it.
//! Its record holds up the share partition meanwhile, which is why retries end.

use std::fmt::Display;
use std::rc::Rc;

use bytes::Bytes;
use cluster::group_settings::DeadLetterQueue;
use cluster::metadata::ResourceKind;
use cluster::metadata::features::{DEAD_LETTERS_SINCE, SHARE_VERSION};
use cluster::share_partition::DeadLetterRange;
use cluster::share_state::ShareKey;
use protocol::backoff::Backoff;
use protocol::error_code::ErrorCode;
use protocol::messages::create_topics_request::CreatableTopicConfig;
use reactor::log_limit::CauseLimit;
use reactor::offload::offload_to;
use reactor::timeout::with_deadline;
use reactor::{Pool, host};
use settings::live_settings::{self, DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_PREFIX};
use settings::topic_settings::ACCEPTS_DEAD_LETTERS;

use crate::auto_creation::{AutoCreation, default_topic};
use crate::broker_connections::{BrokerConnections, Lane};
use crate::context::CoreContext;
use crate::partition::Partition;
use crate::partition::partitions::Partitions;
use crate::placement::PartitionId;
use crate::retries::Retries;
use crate::topic_client::producer::Producer;

mod composer;

use composer::{Composer, Letters, Template, offset_count};

/// One core's writer of dead letters.
pub(crate) struct DeadLetterWriter {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    auto_creation: Rc<AutoCreation>,
    producer: Producer,
    failure_log: CauseLimit,
}

/// How many records got a dead letter, and how many should have but did not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeadLetterOutcome {
    pub(crate) written: u64,
    pub(crate) dropped: u64,
}

enum Failure {
    Transient(String),
    Permanent(String),
    /// This core no longer serves the source partition.
    Interrupted,
}

/// How long each step is retried. It outlasts a leader election, and a follower's removal from the ISR.
const RETRY_NS: u64 = 60_000_000_000;
const BACKOFF: Backoff = Backoff::from_millis(20, 5_000);
const READ_BYTES: usize = 256 << 10;

impl DeadLetterWriter {
    pub(crate) fn new(
        context: Rc<CoreContext>,
        partitions: Rc<Partitions>,
        auto_creation: Rc<AutoCreation>,
        brokers: Rc<BrokerConnections>,
    ) -> Rc<Self> {
        let producer = Producer::new(context.clone(), brokers, Lane::DeadLetters);
        Rc::new(Self { context, partitions, auto_creation, producer, failure_log: CauseLimit::default() })
    }

    /// Writes a letter for each record in `ranges`, on the source partition's core. Returns `None` if this
    /// core stops leading that partition; its next leader then writes the letters.
    pub(crate) async fn write(
        &self,
        key: &ShareKey,
        queue: &DeadLetterQueue,
        ranges: &[DeadLetterRange],
    ) -> Option<DeadLetterOutcome> {
        let offsets = ranges.iter().map(offset_count).fold(0, u64::saturating_add);
        let mut outcome = DeadLetterOutcome { written: 0, dropped: offsets };
        let cause = match self.write_all(key, queue, ranges, &mut outcome).await {
            Ok(()) if outcome.dropped == 0 => return Some(outcome),
            Ok(()) => "the dead-letter topic refuses them, as a compacted one does without a key".to_owned(),
            Err(Failure::Transient(cause) | Failure::Permanent(cause)) => cause,
            Err(Failure::Interrupted) => return None,
        };
        self.warn(
            key,
            queue,
            ranges,
            outcome.dropped,
            &format!("records are archived without a dead letter: {cause}"),
        );
        Some(outcome)
    }

    /// Every offset counts as dropped until its letter is written or it turns out to need none.
    async fn write_all(
        &self,
        key: &ShareKey,
        queue: &DeadLetterQueue,
        ranges: &[DeadLetterRange],
        outcome: &mut DeadLetterOutcome,
    ) -> Result<(), Failure> {
        let destination = self.retry(key, async || self.destination(key, &queue.topic).await).await?;
        let mut composer = Composer::new(self.template(key, queue, destination)?, ranges);
        let mut has_failed = false;
        while let Some(offset) = composer.next_offset() {
            let read = match has_failed {
                false => self.retry(key, async || self.read(key, offset).await).await,
                true => self.read(key, offset).await,
            };
            has_failed |= read.is_err();
            let (missing_end, parts) = match read {
                Err(Failure::Interrupted) => return Err(Failure::Interrupted),
                // A letter needs nothing but its offset.
                read => read.unwrap_or((composer.next_range_end(), Vec::new())),
            };
            let now_ms = host().wall_ms();
            let letters;
            // A batch may decompress to more than a core can process without delaying others.
            (letters, composer) = offload_to(Pool::Validator, move || {
                (composer.compose(missing_end, &parts.concat(), now_ms), composer)
            })
            .await;
            outcome.dropped = outcome.dropped.saturating_sub(std::mem::take(&mut composer.markers));
            match letters {
                Some(letters) => self.send(key, destination, letters, outcome).await?,
                None if composer.next_offset() == Some(offset) => break,
                None => {}
            }
        }
        if composer.missing > 0 && queue.copies_records {
            let message = "dead letters lack their records' content, which was deleted or cannot be read";
            self.warn(key, queue, ranges, composer.missing, message);
        }
        if composer.oversized > 0 {
            let message = "dead letters lack their records' content: raise their topic's max.message.bytes";
            self.warn(key, queue, ranges, composer.oversized, message);
        }
        Ok(())
    }

    /// A topic refuses a whole batch for one invalid record, so the letters are then sent one by one.
    async fn send(
        &self,
        key: &ShareKey,
        destination: PartitionId,
        letters: Letters,
        outcome: &mut DeadLetterOutcome,
    ) -> Result<(), Failure> {
        let mut produce = async |batch: Bytes, count: u64| {
            let is_written = self.retry(key, async || self.produce(destination, batch.clone()).await).await?;
            let written = if is_written { count } else { 0 };
            outcome.written += written;
            outcome.dropped = outcome.dropped.saturating_sub(written);
            Ok(is_written)
        };
        if !produce(letters.batch.clone(), letters.count).await? && letters.count > 1 {
            for letter in offload_to(Pool::Validator, move || letters.split()).await {
                produce(letter, 1).await?;
            }
        }
        Ok(())
    }

    async fn retry<T>(
        &self,
        key: &ShareKey,
        attempt: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let deadline_ns = host().now_ns() + RETRY_NS;
        let mut retries = Retries::until(deadline_ns, BACKOFF);
        loop {
            self.source(key)?;
            let timed_out = || Err(Failure::of(ErrorCode::REQUEST_TIMED_OUT));
            let result = with_deadline(deadline_ns, attempt()).await.unwrap_or_else(timed_out);
            if !matches!(result, Err(Failure::Transient(_))) || !retries.wait().await {
                return result;
            }
        }
    }

    fn source(&self, key: &ShareKey) -> Result<Rc<Partition>, Failure> {
        let partition = self.partitions.existing(PartitionId { topic: key.topic, index: key.partition });
        partition
            .filter(|it| it.check_leader().is_ok() && !self.context.is_closing())
            .ok_or(Failure::Interrupted)
    }

    /// Returns the partition that receives the letters, and creates its topic if necessary.
    async fn destination(&self, key: &ShareKey, name: &str) -> Result<PartitionId, Failure> {
        if let Some(id) = self.find_destination(key, name)? {
            return Ok(id);
        }
        let config = |(name, value): (&str, &str)| CreatableTopicConfig {
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let mut topic = default_topic(&self.context, name.to_owned());
        topic.configs =
            [(ACCEPTS_DEAD_LETTERS.setting.name, "true"), ("message.timestamp.type", "CreateTime")]
                .map(config)
                .into();
        self.auto_creation.try_create_topic(&topic).await.map_err(|error| Failure::of(error.code))?;
        self.find_destination(key, name)?.ok_or_else(|| Failure::of(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
    }

    /// Returns `None` if the topic is to be created. Letters are written under the broker's principal, so
    /// these checks are what keeps a group from writing to any topic.
    fn find_destination(&self, key: &ShareKey, name: &str) -> Result<Option<PartitionId>, Failure> {
        let (config, image) = (&self.context.config, self.context.image.borrow());
        let layers = image.topic_layers(name, config.node_id, &config.statics);
        let setting = |name| {
            let value = live_settings::own(name).and_then(|setting| layers.of_broker(&setting));
            value.expect("the setting is dynamic and has a default")
        };
        let refused = |why: String| Err(Failure::Permanent(format!("the dead-letter topic {why}")));
        if name.starts_with("__") || name == config.schema_registry.topic.name {
            return refused("is internal".to_owned());
        }
        if !name.starts_with(&setting(DEAD_LETTER_PREFIX).to_string()) {
            return refused(format!("does not start with {DEAD_LETTER_PREFIX}"));
        }
        let Some(topic) = image.topics.by_name(name) else {
            let may_create = setting(DEAD_LETTER_AUTO_CREATE).as_bool() == Some(true);
            return if may_create { Ok(None) } else { refused("does not exist".to_owned()) };
        };
        let switch = ACCEPTS_DEAD_LETTERS.setting.name;
        if !ACCEPTS_DEAD_LETTERS
            .is_enabled_by(image.configs.of(ResourceKind::Topic, name).and_then(|it| it.get(switch)))
        {
            return refused(format!("does not have {switch}=true"));
        }
        let count = i32::try_from(topic.partitions().len()).unwrap_or(i32::MAX).max(1);
        Ok(Some(PartitionId { topic: topic.id, index: key.partition % count }))
    }

    fn template(
        &self,
        key: &ShareKey,
        queue: &DeadLetterQueue,
        destination: PartitionId,
    ) -> Result<Template, Failure> {
        let settings = self.partitions.topic_settings(destination.topic);
        let bytes_max = settings.map_or(0, |it| it.config.max_message_bytes.min(it.config.segment_bytes));
        Ok(Template {
            group: key.group.clone(),
            topic: self.context.topic_name(key.topic).ok_or(Failure::Interrupted)?,
            partition: key.partition,
            copies_records: queue.copies_records,
            batch_bytes_max: usize::try_from(bytes_max).unwrap_or(0),
        })
    }

    /// Returns the offset below which the source has no record from `offset` on, and its batches from there.
    async fn read(&self, key: &ShareKey, offset: i64) -> Result<(i64, Vec<Bytes>), Failure> {
        let unreadable =
            |error: &dyn Display| Failure::Transient(format!("the records cannot be read: {error}"));
        let partition = self.source(key)?;
        let log = partition.opened().await.map_err(|error| unreadable(&error))?;
        let from = offset.max(log.start_offset());
        if from >= log.acknowledged_offset() {
            return Ok((i64::MAX, Vec::new()));
        }
        let slices =
            partition.read_batches(&log, from, READ_BYTES).await.map_err(|error| unreadable(&error))?;
        Ok((
            if slices.bytes == 0 { i64::MAX } else { from },
            slices.parts.into_iter().map(|it| it.into_bytes()).collect(),
        ))
    }

    /// Returns false if the topic refuses a record of the batch.
    async fn produce(&self, id: PartitionId, batch: Bytes) -> Result<bool, Failure> {
        let deleted = || Failure::Permanent("the dead-letter topic was deleted".to_owned());
        let topic = self.context.topic_name(id.topic).ok_or_else(deleted)?;
        match self.producer.produce(&topic, id, batch).await {
            Err(ErrorCode::INVALID_RECORD) => Ok(false),
            result => result.map(|()| true).map_err(Failure::of),
        }
    }

    /// Logs records that get no letter because of the feature level. It may have been lowered, or Apache
    /// Kafka's controller may have accepted the group's config.
    pub(crate) fn warn_disabled(&self, key: &ShareKey, records: u64) {
        if let Some(suppressed) = self.failure_log.admit(key.group.to_string(), host().now_ns()) {
            tracing::warn!(
                group = &*key.group,
                topic = self.context.topic_name(key.topic).as_deref(),
                partition = key.partition,
                records,
                suppressed,
                "records are archived without a dead letter: run `millstream cluster features upgrade \
                 --feature {SHARE_VERSION}={DEAD_LETTERS_SINCE}`"
            );
        }
    }

    fn warn(
        &self,
        key: &ShareKey,
        queue: &DeadLetterQueue,
        ranges: &[DeadLetterRange],
        records: u64,
        message: &str,
    ) {
        if let Some(suppressed) = self.failure_log.admit(format!("{} {message}", key.group), host().now_ns())
        {
            tracing::warn!(
                group = &*key.group,
                topic = self.context.topic_name(key.topic).as_deref(),
                partition = key.partition,
                from_offset = ranges.iter().map(|range| range.first_offset).min(),
                records,
                dead_letter_topic = queue.topic,
                suppressed,
                "{message}"
            );
        }
    }
}

impl Failure {
    fn of(error: ErrorCode) -> Self {
        let cause = format!("the dead-letter topic cannot be written: {error}");
        if error.is_retriable() { Self::Transient(cause) } else { Self::Permanent(cause) }
    }
}
