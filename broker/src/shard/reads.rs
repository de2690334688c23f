//! One fetch's reads, on every core that owns some of its partitions. A core that has too little for the
//! fetch waits there for more, so that a fetch costs each core one message, however long it waits; and it
//! goes on waiting for the client's next fetch when another core had enough first (`asked.rs`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use reactor::host;
use storage::disk::LocalFuture;

use self::asked::AskedPart;
use super::{PartitionId, Shard};
use crate::partition::read::{Ask, Found};
use crate::promise::{Promise, Promised, promise};

mod asked;
mod look;

pub(crate) use asked::LeftWaiting;

/// One partition to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Read {
    pub(crate) id: PartitionId,
    pub(crate) ask: Ask,
    /// None: less than nothing is asked for, which is refused where there is something to read.
    pub(crate) bytes_max: Option<usize>,
    /// The end up to which the fetch knows that there is too little; -1 at first.
    pub(crate) seen: i64,
}

impl Read {
    fn bytes_wanted(&self, bytes_max: usize) -> usize {
        self.bytes_max.unwrap_or(0).min(bytes_max)
    }
}

/// When a fetch has enough.
#[derive(Clone, Copy)]
pub(crate) struct Goal {
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: usize,
    pub(crate) deadline_ns: u64,
}

/// A part of a fetch, by the core that asks and a number of its own.
type Part = (usize, u64);

/// The parts that wait on this core, for this and other cores, and can be called off.
#[derive(Default)]
pub(crate) struct Waiting {
    next: Cell<u64>,
    parts: RefCell<BTreeMap<Part, Promise<()>>>,
}

impl Waiting {
    pub(crate) fn len(&self) -> usize {
        self.parts.borrow().len()
    }

    /// For a part that this core asks for.
    fn number(&self) -> u64 {
        self.next.replace(self.next.get() + 1)
    }
}

/// A part as it is known on its core, for as long as it lives; it may be given up with the connection that asked.
struct Entry {
    shard: Rc<Shard>,
    part: Part,
    called_off: Promised<()>,
}

impl Entry {
    fn new(shard: &Rc<Shard>, part: Part) -> Self {
        let (promise, called_off) = promise();
        shard.reads.parts.borrow_mut().insert(part, promise);
        Self { shard: shard.clone(), part, called_off }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.shard.reads.parts.borrow_mut().remove(&self.part);
    }
}

/// What a part found of each partition it was asked for, and whether that is worth an answer.
struct PartFound {
    found: Vec<Found>,
    is_enough: bool,
}

impl Shard {
    /// What each partition has as soon as one core's part is enough, or else at the deadline. On each core the first partition with
    /// records gives its first batch whole: together they may have more than `bytes_max`.
    ///
    /// No partition is named twice.
    pub(crate) async fn read_or_wait(
        self: &Rc<Self>,
        reads: &[Read],
        goal: Goal,
        left: &LeftWaiting,
    ) -> Vec<Found> {
        if reads.is_empty() {
            return Vec::new();
        }
        let mut by_core: Vec<(Vec<usize>, Vec<Read>)> = vec![(Vec::new(), Vec::new()); self.cores];
        for (at, read) in reads.iter().enumerate() {
            let (places, reads) = &mut by_core[self.owner(read.id)];
            places.push(at);
            reads.push(*read);
        }
        let involved = by_core.iter().filter(|(places, _)| !places.is_empty()).count();
        // No core knows what the others have: each says so as soon as it has anything.
        let bytes_min = if involved > 1 { goal.bytes_min.min(1) } else { goal.bytes_min };
        let all: usize = reads.iter().map(|read| read.bytes_wanted(goal.bytes_max)).sum();
        let mut before = left.take();
        let mut places = Vec::with_capacity(involved);
        let mut asked = Asking(Vec::with_capacity(involved));
        for (core, (at, reads)) in by_core.into_iter().enumerate().filter(|(_, (at, _))| !at.is_empty()) {
            places.push(at);
            let wanted: usize = reads.iter().map(|read| read.bytes_wanted(goal.bytes_max)).sum();
            let goal = Goal { bytes_min, bytes_max: share(goal.bytes_max, wanted, all), ..goal };
            asked.0.push(AskedPart::begin(self, core, reads, goal, before.remove(&core)));
        }
        // Of cores that the client asks no more.
        before.into_values().for_each(AskedPart::stop);
        let found = gather(self, &mut asked.0, goal, left).await;
        let mut asked = std::mem::take(&mut asked.0);
        asked.retain(|part| part.is_elsewhere());
        left.leave(asked, host().now_ns());
        let mut results = vec![None; reads.len()];
        for (at, found) in places.into_iter().flatten().zip(found.into_iter().flatten()) {
            results[at] = Some(found);
        }
        results.into_iter().map(|found| found.expect("each part answers for all it was asked")).collect()
    }

    /// This core's part of a fetch. It can be called off from now on, by the very next message.
    fn read_part(
        self: &Rc<Self>,
        part: Part,
        reads: Vec<Read>,
        goal: Goal,
    ) -> LocalFuture<'static, PartFound> {
        let entry = Entry::new(self, part);
        Box::pin(self.clone().read_entered(entry, reads, goal))
    }

    async fn read_entered(self: Rc<Self>, mut entry: Entry, reads: Vec<Read>, goal: Goal) -> PartFound {
        let mut is_last = false;
        loop {
            let found = self.look(&reads, goal.bytes_max).await;
            let is_enough = is_enough(&reads, &found, goal.bytes_min);
            let left_ns = goal.deadline_ns.saturating_sub(host().now_ns());
            if is_enough || is_last || left_ns == 0 || self.is_closing() {
                return PartFound { found, is_enough };
            }
            // What is called off is looked at once more: what came meanwhile is answered too.
            is_last = !self.grown(&found, &reads, &mut entry.called_off, Duration::from_nanos(left_ns)).await;
        }
    }

    /// Waits until any of the partitions has more than was found; false if called off, or too late.
    async fn grown(
        self: &Rc<Self>,
        found: &[Found],
        reads: &[Read],
        called_off: &mut Promised<()>,
        patience: Duration,
    ) -> bool {
        let mut growing = Vec::with_capacity(reads.len());
        for (read, found) in reads.iter().zip(found) {
            match self.partition(read.id) {
                Ok(partition) => {
                    let end = found.end_for(&read.ask).max(read.seen);
                    growing.push(partition.grown_past(end, read.ask.reader()));
                }
                // Gone meanwhile: the fetch has something to say.
                Err(_) => return true,
            }
        }
        let mut over = host().sleep(patience);
        poll_fn(|context| {
            if growing.iter_mut().any(|one| Pin::new(one).poll(context).is_ready()) {
                return Poll::Ready(true);
            }
            let ended =
                Pin::new(&mut *called_off).poll(context).is_ready() || over.as_mut().poll(context).is_ready();
            if ended { Poll::Ready(false) } else { Poll::Pending }
        })
        .await
    }

    /// The core closes: who waits is answered with what there is.
    pub(super) fn call_off_all(&self) {
        for (_, promise) in self.reads.parts.take() {
            promise.fulfil(());
        }
    }

    fn call_off(&self, part: Part) {
        let waiting = self.reads.parts.borrow_mut().remove(&part);
        if let Some(promise) = waiting {
            promise.fulfil(());
        }
    }
}

/// The parts of a fetch under way. A fetch may be given up with its connection; then so are they, since how long they
/// would wait is the client's to say.
struct Asking(Vec<AskedPart>);

impl Drop for Asking {
    fn drop(&mut self) {
        self.0.iter().for_each(AskedPart::call_off);
    }
}

/// What one core may read for a fetch, of which it was asked for a part. If all of them read what one answer holds, disks would be
/// asked again and again for what did not fit. As long as that is little, answers are as full as they can be.
fn share(bytes_max: usize, wanted: usize, all: usize) -> usize {
    if all <= bytes_max {
        return bytes_max;
    }
    let share = bytes_max as u128 * wanted as u128 / all as u128;
    usize::try_from(share).expect("a part of it").max(SHARE_MIN).min(bytes_max)
}

/// One large read.
const SHARE_MIN: usize = 1 << 20;

/// Whether a part has something to answer: an error, or records enough, of which some are new.
fn is_enough(reads: &[Read], found: &[Found], bytes_min: usize) -> bool {
    let says_more = |found: &Found| found.error.is_err() || found.diverging.is_some() || found.preferred >= 0;
    if found.iter().any(says_more) {
        return true;
    }
    has_enough(found, bytes_min)
        && reads.iter().zip(found).any(|(read, found)| found.end_for(&read.ask) > read.seen)
}

/// Kafka: who reads what is long there does not wait, however much is asked for at least.
pub(crate) fn has_enough(found: &[Found], bytes_min: usize) -> bool {
    let bytes: usize = found.iter().map(|found| found.bytes).sum();
    bytes >= bytes_min || found.iter().any(|found| found.is_cut)
}

/// What each part found, as soon as one has enough or the time is over. Of the others those on other cores go
/// on waiting if it is known that there was nothing; the rest is called off and looked at once more.
async fn gather(
    shard: &Rc<Shard>,
    asked: &mut [AskedPart],
    goal: Goal,
    left: &LeftWaiting,
) -> Vec<Vec<Found>> {
    let mut found: Vec<Option<Vec<Found>>> = vec![None; asked.len()];
    let mut has_waited = false;
    while let Some((at, answered)) = first(asked, &mut has_waited, left).await {
        let is_over = answered.is_enough || host().now_ns() >= goal.deadline_ns || shard.is_closing();
        if is_over {
            found[at] = Some(answered.found);
            break;
        }
        // It had begun to wait for an earlier fetch, whose time is over.
        asked[at].ask(shard, goal);
    }
    for (part, found) in asked.iter_mut().zip(&mut found).filter(|(_, found)| found.is_none()) {
        *found = match poll_once(part).await {
            Some(answered) => Some(answered.found),
            None => part.nothing_new(has_waited),
        };
        if found.is_none() {
            part.call_off();
        }
    }
    let mut all = Vec::with_capacity(found.len());
    for (part, found) in asked.iter_mut().zip(found) {
        all.push(match found {
            Some(found) => found,
            None => poll_fn(|context| part.poll(context)).await.found,
        });
    }
    all
}

/// What has come already.
async fn poll_once(part: &mut AskedPart) -> Option<PartFound> {
    poll_fn(|context| match part.poll(context) {
        Poll::Ready(found) => Poll::Ready(Some(found)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// The first part that has ended, and its place; notes if it had to be waited for. None: the client is gone.
async fn first(
    asked: &mut [AskedPart],
    has_waited: &mut bool,
    left: &LeftWaiting,
) -> Option<(usize, PartFound)> {
    poll_fn(|context| {
        for (at, part) in asked.iter_mut().enumerate() {
            if let Poll::Ready(found) = part.poll(context) {
                return Poll::Ready(Some((at, found)));
            }
        }
        if left.poll_gone(context) {
            return Poll::Ready(None);
        }
        *has_waited = true;
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_read_no_more_than_an_answer_holds_unless_that_is_little() {
        const MIB: usize = 1 << 20;
        assert_eq!(share(50 * MIB, 8 * MIB, 16 * MIB), 50 * MIB, "all of it fits");
        assert_eq!(
            [share(8 * MIB, 12 * MIB, 16 * MIB), share(8 * MIB, 4 * MIB, 16 * MIB)],
            [6 * MIB, 2 * MIB]
        );
        assert_eq!(share(1000, 1000, 2000), 1000);
        assert_eq!(share(i32::MAX as usize, usize::MAX / 2, usize::MAX), i32::MAX as usize / 2);
    }
}
