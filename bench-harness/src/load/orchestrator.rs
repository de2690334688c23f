//! Orchestrates a run, from starting the threads to building the result.

use std::fs::File;
use std::io::BufWriter;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::group::Group;
use super::outcome::{self, Measurements};
use super::plan::Plan;
use super::reader::{FetchStart, Reader, ReaderReport};
use super::sender::{Sender, SenderReport};
use super::signals::{PhaseTimes, Signals};
use super::tally::{Counts, Interval, IntervalMerger, Tick, WindowCounts};
use super::{LoadError, Observer, Options};
use crate::accounts::{self, Acknowledged, Ledger};
use crate::client::admin::{Admin, Bound};
use crate::clock::{self, CpuTime, NS_PER_MS, NS_PER_S};
use crate::latency::IntervalLog;
use crate::machine::{CpuTimes, CpuUtilization, Root, drop_page_cache};
use crate::result::{RunResult, Second};
use crate::workload::StartPosition;

/// The delay before the first record, which lets every thread see the start signal.
const START_NS: i64 = 50 * NS_PER_MS;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for requests in flight when a run is aborted.
const ABORT_DRAIN_NS: i64 = 2 * NS_PER_S;

/// A thread returns `None` if it failed to initialize.
type Threads<R> = Vec<JoinHandle<Option<R>>>;

/// The orchestrating thread's state during a run.
struct Orchestrator<'a> {
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    options: &'a Options,
    observer: &'a mut dyn Observer,
    ticks: Receiver<Tick>,
    assembly: IntervalMerger,
    total: Interval,
    seconds: Vec<Second>,
    /// The number of seconds in which the readers were saturated.
    overrun_s: u64,
    hlog: Option<IntervalLog<BufWriter<File>>>,
    incomplete: Option<String>,
}

pub(super) fn orchestrate(
    plan: Plan,
    admin: &mut Admin,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<RunResult, LoadError> {
    let (plan, signals) = (Arc::new(plan), Arc::new(Signals::new()));
    let file =
        |error: std::io::Error| LoadError::Workload(format!("failed to write the .hlog file: {error}"));
    let hlog = options.hlog.as_ref().map(File::create).transpose().map_err(file)?;
    let (out, ticks) = channel();
    let senders = start_senders(&plan, &signals, &out)?;
    let readers = start_readers(&plan, &signals, &out)?;
    drop(out);
    let threads = senders.len() + readers.len();
    let mut orchestrator = Orchestrator {
        plan,
        signals,
        options,
        observer,
        ticks,
        assembly: IntervalMerger::new(threads),
        total: Interval::new(),
        seconds: Vec::new(),
        overrun_s: 0,
        hlog: None,
        incomplete: None,
    };
    orchestrator.wait_until_ready(threads)?;
    let is_cold = orchestrator.plan.workload.consume.cold.then(drop_page_cache);
    let times = orchestrator.start();
    let started_ms = clock::wall_ms() + START_NS / NS_PER_MS;
    let begin = |file| IntervalLog::start(BufWriter::new(file), started_ms);
    orchestrator.hlog = hlog.map(begin).transpose().map_err(file)?;
    let (cpu, all_cpus) = orchestrator.supervise(times);
    let sent = join(senders)?;
    let read = orchestrator.drain(admin, readers)?;
    let measured_ns = (orchestrator.signals.until_ns() - times.measure_ns).max(0);
    orchestrator.finish(admin, Collected { started_ms, measured_ns, is_cold, cpu, all_cpus, sent, read })
}

/// The combined reports of all sender threads.
#[derive(Default)]
struct SenderTotals {
    acknowledged: Acknowledged,
    totals: Counts,
    measured: WindowCounts,
    failed: u64,
    unsent: u64,
    retried: u64,
    nice: i32,
}

impl SenderTotals {
    fn of(reports: &[SenderReport]) -> Self {
        let mut all = Self::default();
        for report in reports {
            all.totals.sent += report.totals.sent;
            all.totals.acked += report.totals.acked;
            all.measured.acked += report.measured.acked;
            all.measured.acked_bytes += report.measured.acked_bytes;
            all.failed += report.rejected + report.unacknowledged + report.unsent;
            all.unsent += report.unsent;
            all.retried += report.retried;
            all.nice = report.nice;
            for (stream, numbers) in &report.acknowledged {
                all.acknowledged.add(*stream, numbers);
            }
        }
        all
    }
}

/// The data collected once all threads have exited.
struct Collected {
    started_ms: i64,
    measured_ns: i64,
    /// Whether the page cache was dropped; `None` if the workload did not request that.
    is_cold: Option<bool>,
    cpu: CpuTime,
    all_cpus: Option<CpuUtilization>,
    sent: Vec<SenderReport>,
    read: Vec<ReaderReport>,
}

fn start_senders(
    plan: &Arc<Plan>,
    signals: &Arc<Signals>,
    out: &mpsc::Sender<Tick>,
) -> Result<Threads<SenderReport>, LoadError> {
    let start = |index: u32| {
        let (plan, signals, out) = (Arc::clone(plan), Arc::clone(signals), out.clone());
        spawn(format!("sender-{index}"), signals, move |signals| send(plan, signals, index, out))
    };
    (0..plan.sender_threads).map(start).collect()
}

fn start_readers(
    plan: &Arc<Plan>,
    signals: &Arc<Signals>,
    out: &mpsc::Sender<Tick>,
) -> Result<Threads<ReaderReport>, LoadError> {
    let consume = &plan.workload.consume;
    let begin = match consume.from {
        StartPosition::End => FetchStart::AtOnce,
        StartPosition::Beginning => FetchStart::WhenMeasuring,
    };
    let start = |index: u32| {
        let (plan, signals, out) = (Arc::clone(plan), Arc::clone(signals), out.clone());
        let ids = (0..consume.consumers).filter(|id| id % plan.reader_threads == index);
        let consumers = ids.map(|id| plan.group_of(id)).collect();
        let thread = (plan.sender_threads + index) as usize;
        spawn(format!("reader-{index}"), signals, move |signals| {
            read(plan, signals, consumers, begin, thread, out)
        })
    };
    (0..plan.reader_threads).map(start).collect()
}

fn send(
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    index: u32,
    out: mpsc::Sender<Tick>,
) -> std::io::Result<SenderReport> {
    #[cfg(feature = "librdkafka")]
    if plan.client == super::Client::Librdkafka {
        let backlog = plan.backlog_of(index);
        let sender = super::librdkafka::sender::Sender::new(plan, signals, index, out)?;
        return Ok(sender.run(backlog));
    }
    Sender::new(plan, signals, index, out).map(Sender::run)
}

fn read(
    plan: Arc<Plan>,
    signals: Arc<Signals>,
    consumers: Vec<Option<Arc<Group>>>,
    begin: FetchStart,
    thread: usize,
    out: mpsc::Sender<Tick>,
) -> std::io::Result<ReaderReport> {
    #[cfg(feature = "librdkafka")]
    if plan.client == super::Client::Librdkafka {
        let reader = super::librdkafka::reader::Reader::new(plan, signals, begin, thread, out)?;
        return Ok(reader.run());
    }
    Reader::new(plan, signals, consumers, begin, thread, Some(out)).map(Reader::run)
}

/// Spawns a thread that creates its own state, because timer slack and pollers are per thread.
fn spawn<R: Send + 'static>(
    name: String,
    signals: Arc<Signals>,
    work: impl FnOnce(Arc<Signals>) -> std::io::Result<R> + Send + 'static,
) -> Result<JoinHandle<Option<R>>, LoadError> {
    let thread_name = name.clone();
    let run = move || match work(Arc::clone(&signals)) {
        Ok(done) => Some(done),
        Err(error) => {
            signals.fail(|| format!("{thread_name}: {error}"));
            None
        }
    };
    let started = thread::Builder::new().name(name.clone()).spawn(run);
    started.map_err(|error| LoadError::Failed(format!("cannot start thread {name}: {error}")))
}

fn join<R>(threads: Threads<R>) -> Result<Vec<R>, LoadError> {
    let failed = || LoadError::Failed("a load generator thread exited unexpectedly".to_owned());
    threads.into_iter().map(|thread| thread.join().ok().flatten().ok_or_else(failed)).collect()
}

impl Orchestrator<'_> {
    fn wait_until_ready(&mut self, threads: usize) -> Result<(), LoadError> {
        while self.signals.ready() < threads {
            let failure = self.signals.failure();
            let why = failure
                .or_else(|| self.options.stop.is_set().then(|| "stopped before the run started".to_owned()));
            if let Some(why) = why {
                self.signals.abort(0, 0);
                return Err(LoadError::Failed(why));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn start(&mut self) -> PhaseTimes {
        let workload = &self.plan.workload;
        let start_ns = clock::now_ns() + START_NS;
        let measure_ns = start_ns + clock::from_seconds(workload.warm_up_s);
        let until_ns = measure_ns + clock::from_seconds(workload.duration_s);
        let times = PhaseTimes { start_ns, measure_ns };
        self.signals.start(times, until_ns, until_ns + self.plan.drain.as_nanos() as i64);
        times
    }

    /// Supervises the run until sending stops. Returns the generator's CPU time and the host's CPU
    /// utilization in the measurement window.
    fn supervise(&mut self, times: PhaseTimes) -> (CpuTime, Option<CpuUtilization>) {
        let machine = Root::of_this_machine();
        self.supervise_until(|_| times.measure_ns);
        let before = (CpuTime::now(), CpuTimes::read(&machine));
        self.observer.measuring();
        self.supervise_until(Signals::until_ns);
        let (own, all) = (CpuTime::now(), CpuTimes::read(&machine));
        self.observer.measured();
        (own.since(before.0), all.zip(before.1).and_then(|(now, before)| now.since(&before)))
    }

    fn supervise_until(&mut self, end_ns: impl Fn(&Signals) -> i64) {
        loop {
            let now_ns = clock::now_ns();
            // An aborted run skips its remaining phases.
            let left_ns = end_ns(&self.signals).min(self.signals.until_ns()) - now_ns;
            if left_ns <= 0 {
                return;
            }
            self.abort_on_failure(now_ns);
            if let Ok(tick) = self.ticks.recv_timeout(POLL_INTERVAL.min(Duration::from_nanos(left_ns as u64)))
            {
                self.add_tick(&tick);
            }
        }
    }

    fn abort_on_failure(&mut self, now_ns: i64) {
        if self.incomplete.is_some() {
            return;
        }
        let stopped = self.options.stop.is_set().then(|| "stopped early".to_owned());
        if let Some(why) = self.signals.failure().or(stopped) {
            self.signals.abort(now_ns, now_ns + ABORT_DRAIN_NS);
            self.incomplete = Some(why);
        }
    }

    fn add_tick(&mut self, tick: &Tick) {
        self.assembly.add(tick);
        while let Some((at, interval)) = self.assembly.next_complete() {
            self.finish_interval(at, &interval);
        }
    }

    fn finish_interval(&mut self, at: i64, interval: &Interval) {
        self.total.merge(interval);
        if at * NS_PER_S < clock::from_seconds(self.plan.workload.duration_s) {
            let second = interval.second(at);
            self.observer.second(&second);
            self.seconds.push(second);
            self.overrun_s += u64::from(interval.is_overrun);
        }
        let mut written = Ok(());
        if let Some(hlog) = &mut self.hlog {
            let from_ns = clock::from_seconds(self.plan.workload.warm_up_s) + at * NS_PER_S;
            let all = [
                ("ack", &interval.ack),
                ("end-to-end", &interval.end_to_end),
                ("lag", &interval.lag),
                ("reading-lag", &interval.reading_lag),
            ];
            for (tag, histogram) in all.into_iter().filter(|(_, histogram)| !histogram.is_empty()) {
                written = written.and_then(|()| hlog.interval(tag, from_ns, NS_PER_S, histogram));
            }
        }
        if let Err(error) = written {
            self.hlog = None;
            self.incomplete.get_or_insert(format!("failed to write the .hlog file: {error}"));
        }
    }

    /// Waits for the consumers to reach the end offsets, then collects the last intervals of all threads.
    fn drain(
        &mut self,
        admin: &mut Admin,
        readers: Threads<ReaderReport>,
    ) -> Result<Vec<ReaderReport>, LoadError> {
        if let Some(why) = self.signals.failure() {
            self.incomplete.get_or_insert(why);
        }
        if !readers.is_empty() {
            let topics = self.plan.topics.clone();
            let left_ns = self.signals.deadline_ns() - clock::now_ns();
            // Request the offsets at least once even after the deadline, because consumers have usually
            // caught up by then.
            let timeout = Duration::from_nanos(left_ns.max(0) as u64);
            match admin.retry(timeout, |admin| admin.offsets(&topics, Bound::Latest)) {
                Ok(ends) => self.signals.set_end_offsets(ends),
                Err(error) => {
                    self.incomplete.get_or_insert(error.to_string());
                    self.signals.abort(0, 0);
                }
            }
        }
        let read = join(readers)?;
        while let Ok(tick) = self.ticks.try_recv() {
            self.add_tick(&tick);
        }
        let rest = std::mem::replace(&mut self.assembly, IntervalMerger::new(0));
        for (at, interval) in rest.into_rest() {
            self.finish_interval(at, &interval);
        }
        Ok(read)
    }

    fn finish(mut self, admin: &mut Admin, facts: Collected) -> Result<RunResult, LoadError> {
        let SenderTotals { mut acknowledged, mut totals, mut measured, failed, unsent, retried, nice } =
            SenderTotals::of(&facts.sent);
        let mut is_read = true;
        let mut ledgers = Vec::new();
        for report in facts.read {
            totals.delivered += report.totals.delivered;
            measured.delivered += report.measured.delivered;
            is_read &= report.is_complete;
            ledgers.extend(report.ledgers);
        }
        let (ledgers, duplicates) = accounts::by_group(ledgers);
        totals.delivered -= duplicates;
        let overtaken = ledgers.iter().map(Ledger::ignored_slots).sum();
        let mut others = Vec::new();
        if self.plan.verify && !self.options.stop.is_set() {
            match self.verify_log(admin) {
                Ok((audit, is_complete)) => {
                    is_read &= is_complete;
                    others.extend(audit);
                }
                Err(error) => {
                    self.incomplete.get_or_insert(format!("verification failed to run: {error}"));
                }
            }
        }
        if self.plan.is_compacted() || self.incomplete.is_some() && !is_read {
            // Missing records do not count as lost if they were compacted away or could not be read back.
            acknowledged = Acknowledged::default();
        }
        let (consumers, others) = if ledgers.is_empty() { (others, Vec::new()) } else { (ledgers, others) };
        let verdicts = accounts::find_faults(&acknowledged, &consumers, &others);
        if self.plan.verify {
            print_lost_records(&self.plan, &verdicts);
        }
        if let Some(hlog) = self.hlog.take()
            && let Err(error) = hlog.finish()
        {
            self.incomplete.get_or_insert(format!("failed to write the .hlog file: {error}"));
        }
        let findings = Measurements {
            began_ms: facts.started_ms,
            measured_ns: facts.measured_ns,
            is_cold: facts.is_cold,
            totals,
            measured,
            failed,
            unsent,
            retried,
            nice,
            sender_idle_ns: facts.sent.iter().filter_map(|report| report.idle_ns).min(),
            first_error: self.signals.first_error(),
            incomplete: self.incomplete,
            is_read,
            overtaken,
            stored_duplicates: consumers
                .iter()
                .chain(&others)
                .map(Ledger::stored_duplicates)
                .max()
                .unwrap_or(0),
            verdicts,
            total: self.total,
            seconds: self.seconds,
            cpu: facts.cpu,
            all_cpus: facts.all_cpus,
            overrun_s: self.overrun_s,
        };
        Ok(outcome::result(&self.plan, self.options, findings))
    }

    /// Reads all records back from the beginning, because a record may have been lost after it was consumed.
    fn verify_log(&self, admin: &mut Admin) -> Result<(Vec<Ledger>, bool), LoadError> {
        let topics = self.plan.topics.clone();
        let ends = admin.retry(self.plan.outage_timeout, |admin| admin.offsets(&topics, Bound::Latest))?;
        let signals = Arc::new(Signals::new());
        signals.set_end_offsets(ends);
        let now_ns = clock::now_ns();
        let deadline_ns = now_ns + self.plan.drain.as_nanos() as i64;
        signals.start(PhaseTimes { start_ns: now_ns, measure_ns: i64::MAX - 1 }, now_ns, deadline_ns);
        let plan = Arc::clone(&self.plan);
        let verify_log = spawn("audit".to_owned(), signals, move |signals| {
            Reader::new(plan, signals, vec![None], FetchStart::AtOnce, 0, None).map(Reader::run)
        })?;
        let report = join(vec![verify_log])?.remove(0);
        Ok((accounts::by_group(report.ledgers).0, report.is_complete))
    }
}

/// Prints the sequence numbers of acknowledged records that are missing from the log.
fn print_lost_records(plan: &Plan, verdicts: &std::collections::BTreeMap<u32, accounts::PartitionFaults>) {
    for (slot, verdict) in verdicts {
        let (topic, partition) = (plan.topics.name(*slot), plan.topics.partition(*slot));
        for (producer, numbers) in &verdict.missing_by_producer {
            let count = numbers.count();
            eprintln!(
                "{topic} [{partition}]: {count} acknowledged records of producer {producer} are gone: {numbers}"
            );
        }
    }
}
