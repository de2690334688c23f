//! Leader side of fetch: what a consumer may see, and waiting for more of it.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cluster::replication::Fetched;
use protocol::error_code::ErrorCode;
use protocol::fetch::AbortedTransaction;
use reactor::host;
use storage::Error;
use storage::disk::{Class, LocalFuture};
use storage::log::{Durable, Log, ReadOutcome, Slices};

use super::waiters::Wait;
use super::{Partition, error_code};

/// What one partition of a fetch asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ask {
    pub(crate) offset: i64,
    /// -1: the caller does not check.
    pub(crate) leader_epoch: i32,
    /// -1: no check for diverging histories.
    pub(crate) last_fetched_epoch: i32,
    /// By a broker that holds a replica, or says so.
    pub(crate) follower: Option<Fetched>,
    /// That broker is told how things stand, and gets no records now.
    pub(crate) is_throttled: bool,
    /// Only records of no open or aborted transaction.
    pub(crate) committed: bool,
    /// Another broker whose copy is nearer to the reader; -1 for none.
    pub(crate) near: i32,
}

/// Who reads, as far as it matters up to where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Consumer {
        committed: bool,
    },
    /// A broker with a replica: it gets what is on stable storage here, whoever else has it.
    Follower,
}

impl Ask {
    pub(crate) fn reader(&self) -> Reader {
        match self.follower {
            Some(_) => Reader::Follower,
            None => Reader::Consumer { committed: self.committed },
        }
    }
}

/// What one partition answers.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start_offset: i64,
    /// Up to where followers can read.
    pub(crate) end_offset: i64,
    pub(crate) diverging: Option<Diverging>,
    /// A copy to read from instead of this one; -1 for none.
    pub(crate) preferred: i32,
    /// Those that touch what was read, for who reads committed records only.
    pub(crate) aborted: Option<Vec<AbortedTransaction>>,
    pub(crate) parts: Vec<Bytes>,
    pub(crate) bytes: usize,
    /// There is more than the limits let through: to wait would bring nothing.
    pub(crate) is_cut: bool,
}

/// Where the leader's history parts from the caller's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Diverging {
    pub(crate) epoch: i32,
    pub(crate) end_offset: i64,
}

impl Found {
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            end_offset: -1,
            diverging: None,
            preferred: -1,
            aborted: None,
            parts: Vec::new(),
            bytes: 0,
            is_cut: false,
        }
    }

    fn nothing(partition: &Partition, log: &Log) -> Self {
        let high_watermark = partition.high_watermark(log);
        Self {
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            log_start_offset: log.start_offset(),
            end_offset: log.durable_offset(),
            ..Self::refused(ErrorCode::NONE)
        }
    }

    /// Up to where the partition can be read by one who asks so.
    pub(crate) fn end_for(&self, ask: &Ask) -> i64 {
        match ask.follower {
            Some(_) => self.end_offset,
            None if ask.committed => self.last_stable_offset,
            None => self.high_watermark,
        }
    }
}

impl Partition {
    /// Up to where a reader can read.
    pub(crate) fn readable_end(&self, log: &Log, reader: Reader) -> i64 {
        match reader {
            Reader::Follower => log.durable_offset(),
            Reader::Consumer { committed: false } => self.high_watermark(log),
            Reader::Consumer { committed: true } => log.last_stable_offset(self.high_watermark(log)),
        }
    }

    /// Resolves when the log has gone on for a reader, who has to look what that means.
    async fn gone_on(self: &Rc<Self>, log: &Rc<Log>, reader: Reader) -> Result<(), Error> {
        if reader == Reader::Follower || self.is_alone() {
            return log.durable(log.durable_offset() + 1).await;
        }
        let next_offset = self.high_watermark(log) + 1;
        self.replicated(log, next_offset).await.map_err(|error| Error::Fenced(error.name().to_owned()))
    }

    /// Fences callers that know another leader epoch. -1 skips the check.
    pub(crate) fn check_leader_epoch(&self, asked: i32) -> Result<(), ErrorCode> {
        match asked {
            -1 => Ok(()),
            older if older < self.leader_epoch.get() => Err(ErrorCode::FENCED_LEADER_EPOCH),
            newer if newer > self.leader_epoch.get() => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }

    /// What [`Self::read`] would say to one who has read everything, which is most who ask. None: ask it.
    pub(crate) fn nothing_new(self: &Rc<Self>, ask: &Ask) -> Option<Found> {
        let log = self.log()?;
        if ask.near >= 0 || self.check_leader_epoch(ask.leader_epoch).is_err() {
            return None;
        }
        if let Some(fetched) = ask.follower {
            let has_all = ask.offset == log.durable_offset() && ask.offset == log.end_offset();
            if !has_all || log.latest_epoch() != Some(ask.last_fetched_epoch) {
                return None;
            }
            self.serve_follower(&log, fetched).ok()?;
            return Some(Found::nothing(self, &log));
        }
        if ask.last_fetched_epoch >= 0 {
            return None;
        }
        let found = Found::nothing(self, &log);
        (ask.offset == found.end_for(ask)).then(|| Found { aborted: ask.committed.then(Vec::new), ..found })
    }

    /// No more than so many bytes can be read from an offset on. Counted up to `bytes_max`.
    pub(crate) fn bytes_from(&self, offset: i64, bytes_max: usize) -> usize {
        self.log().map_or(bytes_max, |log| log.bytes_from(offset, bytes_max))
    }

    /// Reads whole batches from an offset; the first batch whole, whatever its size, if `first`. No limit of
    /// bytes that makes sense is none to read by.
    pub(crate) async fn read(self: Rc<Self>, ask: Ask, bytes_max: Option<usize>, first: bool) -> Found {
        let log = match self.opened().await {
            Ok(log) => log,
            Err(error) => return Found::refused(error_code(&error)),
        };
        if let Err(error) = self.check_leader_epoch(ask.leader_epoch) {
            return Found::refused(error);
        }
        if ask.last_fetched_epoch >= 0 {
            match diverging(&log, ask) {
                Ok(None) => {}
                Ok(diverging) => return Found { diverging, ..Found::nothing(&self, &log) },
                Err(error) => return Found::refused(error),
            }
        }
        // Order: what a follower has of another history says nothing.
        if let Some(fetched) = ask.follower
            && let Err(error) = self.serve_follower(&log, fetched)
        {
            // Kafka: who is no replica may know more than the leader, unless it names no epoch at all.
            let is_stranger = error == ErrorCode::UNKNOWN_LEADER_EPOCH && ask.leader_epoch < 0;
            return Found::refused(if is_stranger { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { error });
        }
        let found = Found::nothing(&self, &log);
        if ask.near >= 0 && self.has_follower_at(ask.near, ask.offset) {
            return Found { preferred: ask.near, ..found };
        }
        let end = if ask.is_throttled { ask.offset } else { found.end_for(&ask) };
        let read = async {
            let slices = read_log(&self, &log, ask.offset, end, bytes_max, first).await?;
            let aborted =
                if ask.committed { Some(aborted_in(&self, &log, ask.offset, &slices).await?) } else { None };
            Ok((slices, aborted))
        };
        match read.await {
            Ok((slices, aborted)) => Found {
                // Others may have left no room for even one batch. Without them there would be one, if there is any.
                is_cut: slices.next_offset < end && (slices.bytes > 0 || (!first && bytes_max > Some(0))),
                parts: slices.parts,
                bytes: slices.bytes,
                aborted,
                ..found
            },
            Err(_) if self.has_left(&log) => Box::pin(self.read(ask, bytes_max, first)).await,
            Err(error) => Found::refused(error),
        }
    }

    /// Takes in how far a broker is that follows.
    fn serve_follower(self: &Rc<Self>, log: &Log, fetched: Fetched) -> Result<(), ErrorCode> {
        self.check_led()?;
        // Who is beyond the end has other records, not all of these.
        if fetched.offset > log.end_offset() && !self.is_alone() {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        if let Some(proposal) = self.fetched_by(log, fetched)? {
            (self.home().cluster.propose_isr)(self.clone(), proposal);
        }
        Ok(())
    }

    /// What a reader hears whose read failed. Unless the log is closed or gone, whoever runs the broker hears of it, too.
    pub(crate) async fn unreadable(self: &Rc<Self>, log: &Rc<Log>, error: &Error) -> ErrorCode {
        let is_open = self.log().is_some_and(|now| Rc::ptr_eq(&now, log));
        let is_fault = matches!(error, Error::Io { .. } | Error::Short { .. } | Error::Corrupt { .. });
        if is_open {
            self.repair_if_damaged(error);
        }
        let home = self.home();
        // Of a directory that fails, one line tells of all its logs.
        if is_open && is_fault && home.may_tell_of_shortage() && !home.fails().await {
            tracing::error!(partition = %self.dir, %error, "records cannot be read");
        }
        error_code(error)
    }

    /// Resolves when there is more to read than up to `end`, or nothing any more; never if the log fails first.
    pub(crate) fn grown_past(self: &Rc<Self>, end: i64, reader: Reader) -> Growth {
        let partition = self.clone();
        let Some(log) = self.log().filter(|log| self.readable_end(log, reader) <= end) else {
            return Growth::Any(partition.grow(end, reader));
        };
        if reader != Reader::Follower
            && let Some(wait) = self.next_high_watermark(&log)
        {
            return Growth::Replicated(wait);
        }
        let durable = log.durable(log.durable_offset() + 1);
        Growth::Next { partition, log, end, reader, durable }
    }

    fn grow(self: Rc<Self>, end: i64, reader: Reader) -> LocalFuture<'static, ()> {
        Box::pin(async move {
            // Of a log that failed what is there is still read. One that was deleted is gone.
            if self.until_past(end, reader).await.is_err() && self.log().is_some() {
                std::future::pending::<()>().await;
            }
        })
    }

    async fn until_past(self: &Rc<Self>, end: i64, reader: Reader) -> Result<(), Error> {
        let mut log = self.opened().await?;
        while self.readable_end(&log, reader) <= end {
            // A transaction is decided by its marker, and that makes the log grow, too.
            match self.gone_on(&log, reader).await {
                Err(_) if self.has_left(&log) => log = self.opened().await?,
                grown => grown?,
            }
        }
        Ok(())
    }
}

/// A wait for more to read. A fetch has one for each partition, and mostly gives them up unneeded.
pub(crate) enum Growth {
    /// The next batch, which nearly always is it.
    Next {
        partition: Rc<Partition>,
        log: Rc<Log>,
        end: i64,
        reader: Reader,
        durable: Durable,
    },
    /// The high watermark's next move, or the end of this leadership: either is worth a look.
    Replicated(Wait),
    Any(LocalFuture<'static, ()>),
}

impl Future for Growth {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if let Self::Next { partition, log, end, reader, durable } = &mut *self {
            let grown = ready!(Pin::new(durable).poll(context));
            if grown.is_ok() && partition.readable_end(log, *reader) > *end {
                return Poll::Ready(());
            }
            // A transaction that is open, or a log that has moved or failed.
            *self = Self::Any(partition.clone().grow(*end, *reader));
        }
        match &mut *self {
            Self::Any(growing) => growing.as_mut().poll(context),
            Self::Replicated(wait) => Pin::new(wait).poll(context).map(drop),
            Self::Next { .. } => unreachable!("just replaced"),
        }
    }
}

/// Whole batches below `end`.
async fn read_log(
    partition: &Rc<Partition>,
    log: &Rc<Log>,
    offset: i64,
    end: i64,
    bytes_max: Option<usize>,
    first: bool,
) -> Result<Slices, ErrorCode> {
    if offset < log.start_offset() || offset > log.end_offset() {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    if offset >= end {
        return Ok(Slices::default());
    }
    let bytes_max = bytes_max.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
    if bytes_max == 0 && !first {
        return Ok(Slices::default());
    }
    let read = match log.read(offset, bytes_max, end, first) {
        ReadOutcome::Now(read) => read,
        ReadOutcome::Later(read) => read.await,
    };
    if let Some(ahead) = log.read_ahead() {
        host().spawn(Class::Read, ahead);
    }
    match read {
        Ok(slices) => Ok(slices),
        Err(error) => Err(partition.unreadable(log, &error).await),
    }
}

/// The aborted transactions that a reader has to leave out of what was read from `offset` on.
async fn aborted_in(
    partition: &Rc<Partition>,
    log: &Rc<Log>,
    offset: i64,
    slices: &Slices,
) -> Result<Vec<AbortedTransaction>, ErrorCode> {
    if slices.bytes == 0 {
        return Ok(Vec::new());
    }
    let aborted = match log.aborted_transactions(offset, slices.next_offset).await {
        Ok(aborted) => aborted,
        Err(error) => return Err(partition.unreadable(log, &error).await),
    };
    Ok(aborted
        .into_iter()
        .map(|one| AbortedTransaction { producer_id: one.producer_id, first_offset: one.first_offset })
        .collect())
}

/// Keeps the whole batches at the front that have no more bytes than that; how many bytes they have.
pub(crate) fn keep(parts: &mut Vec<Bytes>, bytes_max: usize) -> usize {
    let mut kept = 0;
    while let Some(bytes) = batch_bytes(parts, kept).filter(|bytes| kept + bytes <= bytes_max) {
        kept += bytes;
    }
    let mut left = kept;
    for part in parts.iter_mut() {
        part.truncate(left);
        left -= part.len();
    }
    parts.retain(|part| !part.is_empty());
    kept
}

/// The length of the batch at a place; parts may end anywhere, also within its header.
fn batch_bytes(parts: &[Bytes], at: usize) -> Option<usize> {
    let mut left = at + 8;
    let mut length = [0; 4];
    let mut found = 0;
    for part in parts {
        let rest = part.get(left..).unwrap_or_default();
        left = left.saturating_sub(part.len());
        let taken = rest.len().min(length.len() - found);
        length[found..found + taken].copy_from_slice(&rest[..taken]);
        found += taken;
    }
    (found == length.len()).then(|| 12 + u32::from_be_bytes(length) as usize)
}

/// Kafka: the caller's last epoch ends earlier here than where it wants to go on (KIP-595).
fn diverging(log: &Log, ask: Ask) -> Result<Option<Diverging>, ErrorCode> {
    let Some((epoch, end_offset)) = log.end_offset_for_epoch(ask.last_fetched_epoch) else {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    };
    if ask.offset < log.start_offset() {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let parts = epoch < ask.last_fetched_epoch || end_offset < ask.offset;
    Ok(parts.then_some(Diverging { epoch, end_offset }))
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::records::batch::BatchHeader;
    use protocol::records::builder::BatchBuilder;
    use storage::cache::TailCache;
    use storage::disk::memory::{Executor, MemoryDisk};
    use storage::log::{LogConfig, LogDir, Offsets, Stamp};

    use super::*;

    #[test]
    fn history_parts_only_where_the_log_still_has_it() {
        let executor = Executor::new(1);
        let dir = LogDir { topic: "t".to_owned(), partition: 0, topic_id: Uuid([7; 16]) };
        let (disk, cache) = (Rc::new(MemoryDisk::new(1)), Rc::new(TailCache::new(1 << 20)));
        let log = executor.block_on(Log::open(disk, dir, LogConfig::default(), None, cache, 0)).unwrap();
        for leader_epoch in [3, 3, 5] {
            let mut batch = BatchBuilder::new(BatchHeader::default());
            batch.append(0, None, Some(b"x"), &[]).unwrap();
            let stamp = Stamp { leader_epoch, log_append_time: None, offsets: Offsets::Assign };
            log.append(&batch.build().unwrap(), stamp, 0).unwrap();
        }
        executor.block_on(log.flush());
        log.delete_before(1, 0).unwrap();
        let ask = Ask {
            offset: 1,
            leader_epoch: -1,
            last_fetched_epoch: 4,
            follower: None,
            is_throttled: false,
            committed: false,
            near: -1,
        };
        let found = diverging(&log, ask).unwrap().unwrap();
        assert_eq!((found.epoch, found.end_offset), (3, 2));
        let below = diverging(&log, Ask { offset: 0, ..ask });
        assert_eq!(below.map(drop), Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    }

    #[test]
    fn whole_batches_are_kept_wherever_the_parts_end() {
        let batch = |bytes: usize| {
            let mut raw = vec![7; bytes];
            raw[8..12].copy_from_slice(&((bytes - 12) as u32).to_be_bytes());
            raw
        };
        let all = [batch(70), batch(90), batch(61)].concat();
        for step in [1, 10, 75, 221, 500] {
            for (bytes_max, kept) in
                [(0, 0), (69, 0), (70, 70), (159, 70), (160, 160), (220, 160), (221, 221)]
            {
                let mut parts: Vec<_> = all.chunks(step).map(Bytes::copy_from_slice).collect();
                assert_eq!(keep(&mut parts, bytes_max), kept, "{bytes_max} bytes of parts of {step}");
                assert_eq!(parts.concat(), all[..kept]);
            }
        }
    }
}
