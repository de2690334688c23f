//! A sender thread that submits records to librdkafka producers.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, channel};
use std::time::Duration;

use rdkafka::config::FromClientConfigAndContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseRecord, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Message, Statistics};

use super::producer_config;
use crate::accounts::{SequenceSet, Stream};
use crate::clock::{self, NS_PER_MS};
use crate::load::plan::Plan;
use crate::load::sender::SenderReport;
use crate::load::sender::partitioner::Rotation;
use crate::load::signals::Signals;
use crate::load::source::Source;
use crate::load::tally::{Side, Tally, Tick};
use crate::load::traffic::TrafficMeter;
use crate::payload::{ANY_SLOT, Stamp};
use crate::schedule::Schedule;
use crate::workload::{Arrivals, KEY_BYTES, Partitioner};

/// The longest time that the thread sleeps.
const POLL_INTERVAL_NS: i64 = NS_PER_MS;
/// For shorter waits, spinning is cheaper than sleeping.
const SPIN_NS: i64 = 30_000;
/// Without a schedule, this many records in flight keep librdkafka busy.
const IN_FLIGHT_MAX: u64 = 100_000;
const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;

pub(in crate::load) struct Sender {
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    source: Source,
    producers: Vec<ProducerState>,
    next_producer: usize,
    value: Vec<u8>,
    delivery: Receiver<DeliveryReport>,
    statistics: Receiver<Activity>,
    outstanding: u64,
    rejected: u64,
    tally: Tally,
    meter: TrafficMeter,
    now_ns: i64,
}

/// One librdkafka producer and its accounting.
struct ProducerState {
    id: u32,
    rotation: Rotation,
    producer: ThreadedProducer<DeliveryForwarder>,
    /// Indexed by slot. Records whose partition is not known in advance use the first slot of their topic.
    next_sequences: Vec<u64>,
    acked: Vec<SequenceSet>,
    in_flight: u64,
}

/// A record in flight.
struct InFlightRecord {
    topic: u32,
    sequence: u64,
    intended_ns: i64,
}

/// The outcome of a record in flight.
struct DeliveryReport {
    producer_index: usize,
    sent: InFlightRecord,
    at_ns: i64,
    partition: Result<i32, KafkaError>,
}

/// What a producer did since its previous statistics.
struct Activity {
    batches: i64,
    records: i64,
    throttled_ms: i64,
}

/// Forwards delivery reports and statistics from librdkafka's thread to the sender thread.
struct DeliveryForwarder {
    producer_index: usize,
    out: mpsc::Sender<DeliveryReport>,
    activity: mpsc::Sender<Activity>,
}

impl ClientContext for DeliveryForwarder {
    fn stats(&self, statistics: Statistics) {
        let sizes = || statistics.topics.values().map(|topic| &topic.batchcnt);
        let throttles = statistics.brokers.values().filter_map(|broker| broker.throttle.as_ref());
        // The receiver is only dropped when the run is over.
        let _ = self.activity.send(Activity {
            batches: sizes().map(|window| window.cnt).sum(),
            records: sizes().map(|window| window.sum).sum(),
            throttled_ms: throttles.map(|window| window.sum).sum(),
        });
    }
}

impl ProducerContext for DeliveryForwarder {
    type DeliveryOpaque = Box<InFlightRecord>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<InFlightRecord>) {
        let partition = result.as_ref().map(Message::partition).map_err(|(error, _)| error.clone());
        let delivery = DeliveryReport {
            producer_index: self.producer_index,
            sent: *sent,
            at_ns: clock::now_ns(),
            partition,
        };
        // The receiver is only dropped when the run is over.
        let _ = self.out.send(delivery);
    }
}

impl Sender {
    pub(in crate::load) fn new(
        plan: Arc<Plan>,
        signals: Arc<Signals>,
        index: u32,
        ticks: mpsc::Sender<Tick>,
    ) -> std::io::Result<Self> {
        rustix::thread::set_current_timer_slack(NonZeroU64::new(1))?;
        let (out, deliveries) = channel();
        let (activity, statistics) = channel();
        let config = producer_config(&plan);
        let slots = plan.topics.slots();
        let ids = plan.producers_of(index).into_iter();
        let producers = ids.enumerate().map(|(producer_index, id)| {
            let forwarder =
                DeliveryForwarder { producer_index, out: out.clone(), activity: activity.clone() };
            let producer = ThreadedProducer::from_config_and_context(&config, forwarder);
            Ok(ProducerState {
                id,
                rotation: Rotation::new(id, &plan.topics, plan.workload.produce.per_topic),
                producer: producer.map_err(std::io::Error::other)?,
                next_sequences: vec![0; slots as usize],
                acked: vec![SequenceSet::default(); slots as usize],
                in_flight: 0,
            })
        });
        let producers: Vec<ProducerState> = producers.collect::<std::io::Result<_>>()?;
        Ok(Self {
            source: Source::new(&plan, index, producers.len()),
            producers,
            next_producer: 0,
            value: Vec::new(),
            delivery: deliveries,
            statistics,
            meter: TrafficMeter::new(slots),
            outstanding: 0,
            rejected: 0,
            tally: Tally::new(index as usize, Side::Sender, Arc::clone(&signals), Some(ticks)),
            now_ns: clock::now_ns(),
            plan,
            signals,
        })
    }

    pub(in crate::load) fn run(mut self, backlog: u64) -> SenderReport {
        self.write_backlog(backlog);
        self.signals.report_ready();
        while !self.is_over() && self.signals.times().is_none() {
            self.wait(POLL_INTERVAL_NS);
        }
        if let Some(times) = self.signals.times() {
            self.source.start(times.start_ns);
            while !self.is_over() && clock::now_ns() < times.start_ns {
                self.wait(POLL_INTERVAL_NS);
            }
            while !self.is_over() && self.now_ns < self.signals.until_ns() {
                self.admit();
                self.wait(self.next_due_ns() - clock::now_ns());
            }
            self.source.abandon_schedule(self.signals.until_ns(), self.now_ns, &mut self.tally);
        }
        while self.outstanding + self.source.held.len() as u64 > 0 && !self.is_over() {
            self.release_held();
            self.wait(POLL_INTERVAL_NS);
        }
        self.report()
    }

    fn write_backlog(&mut self, mut left: u64) {
        while (left > 0 || self.outstanding > 0) && !self.is_over() {
            while left > 0 && self.has_capacity() {
                self.tally.sent(self.now_ns, self.now_ns);
                self.submit_round_robin(self.now_ns);
                left -= 1;
            }
            self.wait(POLL_INTERVAL_NS);
        }
    }

    fn is_over(&self) -> bool {
        self.now_ns >= self.signals.deadline_ns()
    }

    fn has_capacity(&self) -> bool {
        self.outstanding < IN_FLIGHT_MAX
            && self.outstanding as usize * self.plan.record_bytes() < IN_FLIGHT_BYTES_MAX
    }

    fn next_due_ns(&self) -> i64 {
        let due_ns = self.source.schedule.as_ref().map_or(i64::MAX, Schedule::next_ns);
        due_ns.min(self.signals.until_ns())
    }

    /// Waits up to `ns` for a delivery report, then processes all available reports.
    fn wait(&mut self, ns: i64) {
        let mut deliveries = self.delivery.try_recv().ok();
        if deliveries.is_none() && ns > SPIN_NS {
            let wait = Duration::from_nanos(ns.min(POLL_INTERVAL_NS) as u64);
            deliveries = self.delivery.recv_timeout(wait).ok();
        }
        self.now_ns = clock::now_ns();
        self.tally.advance_to(self.now_ns);
        self.meter.advance_to(self.now_ns, self.tally.window());
        for Activity { batches, records, throttled_ms } in self.statistics.try_iter() {
            // librdkafka sends each batch in a request of its own.
            self.meter.sent(batches as u64, batches as u64, records as u64);
            self.meter.throttled(throttled_ms);
        }
        while let Some(it) = deliveries {
            self.complete(&it);
            deliveries = self.delivery.try_recv().ok();
        }
    }

    fn admit(&mut self) {
        match self.plan.workload.produce.arrivals {
            Arrivals::Fixed | Arrivals::Poisson => self.admit_due(),
            Arrivals::Max => {
                while self.has_capacity() && clock::now_ns() - self.now_ns < NS_PER_MS {
                    self.tally.sent(self.now_ns, self.now_ns);
                    self.submit_round_robin(self.now_ns);
                }
            }
            Arrivals::Closed => {
                for at in 0..self.producers.len() {
                    if self.producers[at].in_flight == 0 {
                        let now_ns = clock::now_ns();
                        self.tally.sent(now_ns, now_ns);
                        self.submit(at, now_ns);
                    }
                }
            }
        }
    }

    fn admit_due(&mut self) {
        self.release_held();
        let until_ns = self.signals.until_ns();
        loop {
            let now_ns = clock::now_ns();
            // Return at least every millisecond to process delivery reports, however many records are due.
            if now_ns - self.now_ns > NS_PER_MS {
                return;
            }
            let Some(due_ns) = self.source.take_due(now_ns, until_ns) else { return };
            self.tally.sent(due_ns, now_ns);
            if self.source.held.is_empty() && self.has_memory() {
                self.submit_round_robin(due_ns);
            } else {
                self.source.held.push_back(due_ns);
            }
        }
    }

    fn has_memory(&self) -> bool {
        (self.outstanding as usize) * self.plan.record_bytes() < IN_FLIGHT_BYTES_MAX
    }

    fn release_held(&mut self) {
        while self.has_memory()
            && let Some(due_ns) = self.source.held.pop_front()
        {
            self.submit_round_robin(due_ns);
        }
    }

    fn submit_round_robin(&mut self, intended_ns: i64) {
        let at = self.next_producer;
        self.next_producer = if at + 1 < self.producers.len() { at + 1 } else { 0 };
        self.submit(at, intended_ns);
    }

    fn submit(&mut self, at: usize, intended_ns: i64) {
        let key: Option<[u8; KEY_BYTES]> = self.source.keys.next();
        let state = &mut self.producers[at];
        let topics = &self.plan.topics;
        let is_dictated = self.plan.workload.produce.partitioner == Partitioner::RoundRobin;
        let expected = (is_dictated || key.is_some())
            .then(|| state.rotation.next_slot(key.as_ref().map(|key| &key[..])));
        let slot = expected.unwrap_or_else(|| state.rotation.next_topic() * topics.partitions);
        let sequence = state.next_sequences[slot as usize];
        let stamp = Stamp {
            run: self.plan.run,
            producer: state.id,
            slot: expected.unwrap_or(ANY_SLOT),
            sequence,
            intended_ns: intended_ns - self.plan.epoch_ns,
        };
        let body = self.source.bodies.next();
        self.value.clear();
        self.value.extend_from_slice(&stamp.head(body));
        self.value.extend_from_slice(body.bytes);
        let sent = Box::new(InFlightRecord { topic: slot / topics.partitions, sequence, intended_ns });
        let mut record: BaseRecord<'_, [u8], [u8], Box<InFlightRecord>> =
            BaseRecord::with_opaque_to(topics.name(slot), sent).payload(&self.value);
        if is_dictated {
            record = record.partition(topics.partition(slot));
        }
        if let Some(key) = &key {
            record = record.key(key);
        }
        match state.producer.send(record) {
            Ok(()) => {
                state.next_sequences[slot as usize] += 1;
                state.in_flight += 1;
                self.outstanding += 1;
            }
            Err((error, _)) => {
                self.signals.record_error(|| error.to_string());
                self.rejected += 1;
            }
        }
    }

    fn complete(&mut self, deliveries: &DeliveryReport) {
        let DeliveryReport { producer_index: state, sent, at_ns, partition } = deliveries;
        let state = &mut self.producers[*state];
        state.in_flight -= 1;
        self.outstanding -= 1;
        match partition {
            Ok(partition) => {
                let Some(slot) = self.plan.topics.slot(sent.topic as usize, *partition) else {
                    return self.signals.fail(|| "partitions were added during the run".to_owned());
                };
                state.acked[slot].insert(sent.sequence);
                self.meter.acked(slot as u32, sent.intended_ns);
                self.tally.acked(&[sent.intended_ns], self.plan.record_bytes() as u64, *at_ns);
            }
            Err(error) => {
                if error.rdkafka_error_code() == Some(RDKafkaErrorCode::MessageTimedOut) {
                    let (bootstrap, limit) = (&self.plan.bootstrap, self.plan.outage_timeout.as_secs());
                    self.signals.fail(|| format!("no response from {bootstrap} for {limit} s"));
                }
                self.signals.record_error(|| error.to_string());
                self.rejected += 1;
            }
        }
    }

    fn report(mut self) -> SenderReport {
        self.tally.finish();
        let unacknowledged = self.outstanding + self.source.held.len() as u64;
        let acked_streams = |state: ProducerState| {
            let producer = state.id;
            let acked = state.acked.into_iter().enumerate().filter(|(_, numbers)| !numbers.is_empty());
            acked.map(move |(slot, numbers)| (Stream { slot: slot as u32, producer }, numbers))
        };
        SenderReport {
            acknowledged: self.producers.into_iter().flat_map(acked_streams).collect(),
            totals: self.tally.totals,
            measured: self.tally.measured,
            traffic: self.meter.traffic(),
            rejected: self.rejected,
            unsent: self.source.unsent,
            // librdkafka does not report its retries.
            retried: 0,
            nice: 0,
            unacknowledged,
            idle_ns: None,
        }
    }
}
