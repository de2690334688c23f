//! A fetcher's partitions, each with what the client requested, the latest result and what was last sent to
//! the client.
//!
//! An incremental fetch touches only the partitions on the `changed` list. Nothing here does I/O.

use std::ops::Range;
use std::sync::Arc;

use foldhash::HashMap;
use protocol::error_code::ErrorCode;
use protocol::fetch::{FetchPartition, FetchRequestView};
use protocol::ids::Uuid;
use protocol::topic_key::TopicKey;
use storage::log::Pieces;
use storage::read_gate::Wait;

use super::links::Links;
use super::loads::LoadPlan;
use super::messages::{Changes, Load, PartitionRead, Slot};
use crate::partition::batch_headers::{next_offset, truncate_to_batches};
use crate::partition::read::{FetchedData, PartitionFetch};
use crate::placement::PartitionId;

mod entry;

use entry::{CachedPartition, route_of};

/// A topic as the client identifies it: by name up to Fetch version 12, by id from version 13.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TopicRef {
    Name(Arc<str>),
    Id(Uuid),
}

impl TopicRef {
    fn of(key: TopicKey<'_>) -> Self {
        match key {
            TopicKey::Id(id) => Self::Id(id),
            TopicKey::Name(name) => Self::Name(Arc::from(String::from_utf8_lossy(name))),
        }
    }

    pub(crate) fn key(&self) -> TopicKey<'_> {
        match self {
            Self::Id(id) => TopicKey::Id(*id),
            Self::Name(name) => TopicKey::Name(name.as_bytes()),
        }
    }
}

/// One partition of a fetch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PartitionKey {
    pub(crate) topic: TopicRef,
    pub(crate) partition: i32,
}

/// Where a partition is read, as determined by the metadata and the caller's permissions.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) id: PartitionId,
    pub(crate) core: usize,
    /// The preferred read replica, if another broker is closer to the client; otherwise -1.
    pub(crate) preferred_replica: i32,
}

/// Why a partition is not read.
#[derive(Clone, Copy)]
pub(crate) enum Rejection {
    /// The partition is unknown, or the caller may not read it.
    Hidden(ErrorCode),
    /// The request's version cannot read from a follower.
    NotLeader,
}

/// The options of a request that apply to all its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FetchMode {
    pub(crate) read_committed: bool,
    /// For a follower fetch, the follower's broker id and broker epoch.
    pub(crate) follower: Option<(i32, i64)>,
    /// Kafka: with a negative `max_bytes`, the first partition is rejected and the rest are read with a limit
    /// of 0.
    pub(crate) rejects_first: bool,
}

/// The high watermark and log start offset when the client has received no valid values.
const NOTHING_SENT: [i64; 2] = [-1; 2];
/// The allowance for unknown or unauthorized partitions in a fetcher that outlives its request.
const SPARE_SLOTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct CachedPartitions {
    /// Indexed by slot, including free slots.
    entries: Vec<CachedPartition>,
    free: Vec<Slot>,
    slots: HashMap<PartitionKey, Slot>,
    /// The partitions that the request named, that a watch reported or that are rejected.
    changed: Vec<Slot>,
    /// The partitions of the response, in order.
    response: Vec<Slot>,
    /// The partitions that watches have reported as moved, with their new cores.
    moved: Vec<(Slot, usize)>,
    next_order: u64,
    /// The broker has cut the last full response short.
    is_rotating: bool,
    /// All further responses are incremental.
    is_in_session: bool,
    /// The highest number of partitions that were readable at one time.
    readable_peak: usize,
    pub(super) links: Links,
}

impl CachedPartitions {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether the set uses too much memory to be kept. Slots are never freed, and any client can name
    /// partitions that do not exist. A request that replaces all partitions needs two slots for each.
    pub(crate) fn is_oversized(&self) -> bool {
        self.entries.len() > 2 * self.readable_peak + SPARE_SLOTS_MAX
    }

    /// The number of partitions that the current fetch has touched so far.
    pub(super) fn changed_len(&self) -> usize {
        self.changed.len()
    }

    /// Applies a full fetch request. Kafka: a partition that is named twice keeps its first position and its
    /// last values.
    pub(crate) fn replace_all(&mut self, request: &FetchRequestView<'_>) {
        let first_order = self.next_order;
        self.response.clear();
        self.links.clear_orders();
        for topic in request.topics() {
            let mut key = PartitionKey { topic: TopicRef::of(topic.key), partition: 0 };
            for requested in topic.partitions {
                key.partition = requested.index;
                let next_order = self.next_order;
                let slot = self.upsert(&key, requested);
                if self.entries[slot as usize].order < first_order {
                    self.move_to_back(slot);
                }
                if self.next_order > next_order {
                    self.response.push(slot);
                }
            }
        }
        if self.response.len() < self.len() {
            // Any order: they are sorted below.
            let mut unnamed: Vec<_> = self.slots.values().copied().collect();
            unnamed.retain(|slot| self.entries[*slot as usize].order < first_order);
            unnamed.sort_unstable();
            self.remove(unnamed);
        }
        if std::mem::take(&mut self.is_rotating) {
            let mut slots = self.response.clone();
            slots.sort_by_key(|slot| self.entries[*slot as usize].turn);
            slots.into_iter().for_each(|slot| self.move_to_back(slot));
        }
    }

    /// Has the next full fetch serve this one's partitions with records last, as a session would. The client
    /// expects room for all, so it may never change their order.
    pub(crate) fn rotate(&mut self) {
        self.is_rotating = true;
        for &slot in &self.changed {
            let entry = &mut self.entries[slot as usize];
            if entry.result.bytes > 0 {
                entry.turn = self.next_order;
            }
        }
    }

    /// Applies an incremental fetch request.
    pub(crate) fn update(&mut self, request: &FetchRequestView<'_>) {
        self.upsert_named(request);
        self.remove_forgotten(request);
    }

    /// Like [`Self::update`], but a partition that is both forgotten and named starts afresh.
    pub(super) fn update_pipelined(&mut self, request: &FetchRequestView<'_>) {
        self.remove_forgotten(request);
        self.upsert_named(request);
    }

    /// A client mostly names the partitions of its last response, in their order. Those need no lookup.
    fn upsert_named(&mut self, request: &FetchRequestView<'_>) {
        let mut matched = 0;
        for topic in request.topics() {
            let mut key = None;
            for requested in topic.partitions {
                if let Some(&slot) = self.response.get(matched)
                    && self.entries[slot as usize].reads(topic.key, requested.index)
                {
                    self.set_requested(slot, requested);
                    matched += 1;
                    continue;
                }
                let key =
                    key.get_or_insert_with(|| PartitionKey { topic: TopicRef::of(topic.key), partition: 0 });
                key.partition = requested.index;
                self.upsert(key, requested);
            }
        }
    }

    fn set_requested(&mut self, slot: Slot, requested: FetchPartition) {
        let entry = &mut self.entries[slot as usize];
        if entry.requested != requested {
            entry
                .sent_offset
                .take_if(|_| entry.requested.current_leader_epoch != requested.current_leader_epoch);
            entry.requested = requested;
            self.mark_changed(slot);
        }
    }

    #[inline]
    fn remove_forgotten(&mut self, request: &FetchRequestView<'_>) {
        if request.forgotten_partition_count == 0 {
            return;
        }
        let mut forgotten = Vec::new();
        for topic in request.forgotten_topics() {
            let mut key = PartitionKey { topic: TopicRef::of(topic.key), partition: 0 };
            for partition in topic.partitions {
                key.partition = partition;
                forgotten.extend(self.slots.get(&key));
            }
        }
        self.remove(forgotten);
    }

    fn upsert(&mut self, key: &PartitionKey, requested: FetchPartition) -> Slot {
        if let Some(&slot) = self.slots.get(key) {
            self.set_requested(slot, requested);
            return slot;
        }
        let (key, order, result) = (key.clone(), self.next_order, FetchedData::from_error(ErrorCode::NONE));
        self.next_order += 1;
        let slot = self.free.pop().unwrap_or(self.entries.len() as Slot);
        self.slots.insert(key.clone(), slot);
        let entry = CachedPartition {
            key,
            requested,
            sent_offset: None,
            order,
            turn: 0,
            read: None,
            result,
            last_sent: NOTHING_SENT,
            was_known: false,
            is_changed: true,
            is_advanced: false,
        };
        match self.entries.get_mut(slot as usize) {
            Some(free) => *free = entry,
            None => self.entries.push(entry),
        }
        self.changed.push(slot);
        slot
    }

    fn remove(&mut self, slots: Vec<Slot>) {
        for slot in slots {
            let entry = &mut self.entries[slot as usize];
            if self.slots.remove(&entry.key).is_some() {
                self.links.replace(slot, entry.read.take(), None, 0);
                entry.is_changed = false;
                self.free.push(slot);
            }
        }
        self.changed.retain(|slot| self.entries[*slot as usize].is_changed);
    }

    #[inline]
    fn mark_changed(&mut self, slot: Slot) {
        if !std::mem::replace(&mut self.entries[slot as usize].is_changed, true) {
            self.changed.push(slot);
        }
    }

    fn mark_all_changed(&mut self) {
        self.changed.clear();
        // Any order: they are sorted below.
        self.changed.extend(self.slots.values());
        self.changed.iter().for_each(|slot| self.entries[*slot as usize].is_changed = true);
        self.sort_changed();
    }

    #[inline]
    fn sort_changed(&mut self) {
        self.changed.sort_unstable_by_key(|slot| self.entries[*slot as usize].order);
    }

    fn move_to_back(&mut self, slot: Slot) {
        let entry = &mut self.entries[slot as usize];
        entry.order = self.next_order;
        self.next_order += 1;
        self.links.reorder(slot, entry.read.as_ref().filter(|_| !entry.is_advanced), entry.order);
    }

    /// Queues the request's changes for the watches. `resolve` is called for new and rejected partitions, or
    /// for all if `is_outdated`. Returns whether any of them is visible to the caller.
    #[inline]
    pub(super) fn route(
        &mut self,
        mode: FetchMode,
        is_outdated: bool,
        mut resolve: impl FnMut(&PartitionKey) -> Result<Route, Rejection>,
    ) -> bool {
        if is_outdated {
            self.mark_all_changed();
        }
        let (mut rejects_next, mut is_any_visible) = (mode.rejects_first, false);
        for &slot in &self.changed {
            let entry = &mut self.entries[slot as usize];
            if !is_outdated && entry.is_read_as_requested(mode) {
                is_any_visible = true;
                continue;
            }
            let known = entry.read.as_ref().filter(|_| !is_outdated);
            let route = known.map_or_else(|| resolve(&entry.key), |it| Ok(route_of(it)));
            is_any_visible |= !matches!(route, Err(Rejection::Hidden(_)));
            let read = route.map(|route| entry.to_read(route, mode, std::mem::take(&mut rejects_next)));
            entry.set_read(slot, read, &mut self.links);
        }
        if self.entries.len() > self.readable_peak {
            self.readable_peak =
                self.readable_peak.max(self.links.all().iter().map(|link| link.partitions).sum());
        }
        is_any_visible
    }

    /// Rejects the partitions that the caller may no longer read. A fetch can wait as long as its client
    /// likes, and must not get records after its permission is revoked.
    pub(crate) fn withhold_revoked(&mut self, mut may_read: impl FnMut(&TopicRef) -> bool) {
        self.mark_all_changed();
        for &slot in &self.changed {
            let entry = &mut self.entries[slot as usize];
            if entry.result.error.is_none() && !may_read(&entry.key.topic) {
                let rejection = Rejection::Hidden(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                entry.set_read(slot, Err(rejection), &mut self.links);
            }
        }
    }

    /// Takes the results, and leaves the ones that they replace.
    pub(super) fn record(&mut self, results: &mut [(Slot, FetchedData)]) {
        for (slot, result) in results {
            match result.moved_to {
                None => std::mem::swap(&mut self.entries[*slot as usize].result, result),
                Some(core) => self.moved.push((*slot, core)),
            }
            self.mark_changed(*slot);
        }
    }

    pub(super) fn id_of(&self, slot: Slot) -> Option<PartitionId> {
        Some(self.entries.get(slot as usize)?.read?.id)
    }

    /// Notes that the watch on `core` has advanced past `results`. A fetch that continues after them changes
    /// no read, and so needs no command.
    #[inline]
    pub(super) fn record_advance(&mut self, core: usize, results: &[(Slot, FetchedData)]) {
        let link = &mut self.links[core];
        link.is_ahead = true;
        for (slot, result) in results.iter().filter(|(_, it)| it.bytes > 0) {
            let entry = &mut self.entries[*slot as usize];
            let read = entry.read.as_mut().expect("a watch reads only routed partitions");
            read.request.offset = result.end_for(&read.request);
            if !std::mem::replace(&mut entry.is_advanced, true) {
                link.advanced.push(*slot);
            }
        }
    }

    /// The changes for a read command to `core`. They take its watch back to the client's offsets.
    pub(super) fn take_changes(&mut self, core: usize) -> Changes {
        let link = &mut self.links[core];
        link.is_ahead = false;
        for slot in link.advanced.drain(..) {
            let entry = &mut self.entries[slot as usize];
            let offset = entry.read_offset();
            if let Some(read) = entry.read.as_mut().filter(|it| it.core == core)
                && std::mem::take(&mut entry.is_advanced)
            {
                read.request.offset = offset;
                link.changes.reads.push((slot, Some((*read, entry.order))));
            }
        }
        std::mem::take(&mut link.changes)
    }

    /// False if no partition has moved, and every result has all that it could have.
    pub(super) fn may_need_more_reads(&self) -> bool {
        let is_partial = |it: &FetchedData| it.deferred.is_some() || it.is_limited || it.is_refused;
        !self.moved.is_empty() || self.changed().any(|it| is_partial(&it.result))
    }

    /// Queues the reads of moved partitions for their new cores. Returns whether there were any.
    pub(super) fn reroute_moved(&mut self) -> bool {
        let is_any = !self.moved.is_empty();
        while let Some((slot, core)) = self.moved.pop() {
            let entry = &mut self.entries[slot as usize];
            if let Some(read) = entry.read {
                let request = PartitionFetch { offset: entry.read_offset(), ..read.request };
                entry.set_read(slot, Ok(PartitionRead { core, request, ..read }), &mut self.links);
            }
        }
        is_any
    }

    /// Queues the first load that was refused again, if the fetch holds no records and so may wait.
    pub(super) fn plan_waiting_load(&mut self, bytes_max: usize, wait: impl FnOnce() -> Wait) -> bool {
        let refused = self.changed.iter().filter(|slot| self.entries[**slot as usize].result.is_refused);
        if let Some(&slot) = refused.min_by_key(|slot| self.entries[**slot as usize].order)
            && let Some(read) = self.entries[slot as usize].read
            && self.bytes() == 0
        {
            let bytes_max = bytes_max.min(read.bytes_max.unwrap_or(0));
            self.links[read.core].loads.push(Load { slot, bytes_max, is_first: true, wait: wait() });
            return true;
        }
        false
    }

    /// Queues a round of loads for the watches. Returns whether there are any.
    pub(super) fn plan_loads(&mut self, bytes_max: usize, round: usize) -> bool {
        if !self.changed().any(|it| it.result.deferred.is_some() || it.result.is_limited)
            || self.has_refusal()
        {
            return false;
        }
        self.sort_changed();
        let (mut plan, mut is_any) =
            (LoadPlan::new(bytes_max, round, self.changed().map(|it| &it.result)), false);
        for &slot in &self.changed {
            if let CachedPartition { read: Some(read), result, .. } = &self.entries[slot as usize]
                && let Some(load) = plan.add(slot, result, read.bytes_max.unwrap_or(0))
            {
                self.links[read.core].loads.push(load);
                is_any = true;
            }
        }
        is_any
    }

    /// Trims the results to the response's limit. Each core applied the limits separately, so together they
    /// may have read too much, and only one batch may exceed its partition's limit. Returns [`Self::bytes`].
    #[inline]
    pub(super) fn trim_to(&mut self, bytes_max: usize) -> usize {
        self.sort_changed();
        let mut bytes = 0;
        for &slot in &self.changed {
            let CachedPartition { result, requested, .. } = &mut self.entries[slot as usize];
            let remaining = bytes_max.saturating_sub(bytes);
            let limit = remaining.min(usize::try_from(requested.max_bytes).unwrap_or(0));
            if result.bytes > limit && bytes > 0 {
                result.bytes = truncate_to_batches(&mut result.parts, limit);
                result.next_offset = next_offset(&result.parts);
                result.is_limited = limit > 0 || remaining == 0;
            }
            result.is_limited |= result.deferred.is_some() && requested.max_bytes > 0;
            bytes += result.bytes;
        }
        bytes
    }

    /// Whether the fetch can complete. Kafka: a client that reads old records does not wait, whatever its
    /// `min_bytes`.
    pub(crate) fn has_enough(&self, bytes_min: usize) -> bool {
        self.bytes() >= bytes_min || self.is_complete()
    }

    /// Whether the fetch responds however few records it has.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_empty() || self.changed().any(|it| it.result.is_limited || it.result.is_urgent())
    }

    /// Whether the fetch has nothing to return but remote records that have not arrived yet.
    pub(super) fn awaits_download(&self) -> bool {
        self.changed().any(|it| it.result.is_downloading) && !self.has_enough(1)
    }

    /// Whether a byte limit has kept records out of the current fetch.
    pub(crate) fn is_limited(&self) -> bool {
        self.changed().any(|it| it.result.is_limited)
    }

    /// Whether a lack of memory has.
    pub(crate) fn has_refusal(&self) -> bool {
        self.changed().any(|it| it.result.is_refused)
    }

    /// The record bytes that the current fetch has found.
    pub(crate) fn bytes(&self) -> usize {
        self.changed().map(|entry| entry.result.bytes).sum()
    }

    /// The record bytes that the current fetch has found, by partition.
    pub(crate) fn bytes_by_partition(&self) -> impl Iterator<Item = (PartitionId, usize)> {
        self.changed().filter_map(|entry| Some((entry.read?.id, entry.result.bytes)))
    }

    /// The partitions for which the current fetch has found records.
    pub(crate) fn with_records(&self) -> impl Iterator<Item = (PartitionId, &FetchedData)> {
        let found = self.changed().filter(|entry| entry.result.bytes > 0);
        found.filter_map(|entry| Some((entry.read?.id, &entry.result)))
    }

    fn changed(&self) -> impl Iterator<Item = &CachedPartition> {
        self.changed.iter().map(|slot| &self.entries[*slot as usize])
    }

    /// Marks the response to a full request as the start of a session. Kafka: this does not change the
    /// serving order.
    pub(crate) fn start_session(&mut self) {
        self.is_in_session = true;
        for &slot in &self.response {
            self.entries[slot as usize].mark_sent();
        }
    }

    pub(super) fn is_in_session(&self) -> bool {
        self.is_in_session
    }

    /// Selects the partitions of an incremental response. Those that get records move to the back of the
    /// serving order.
    #[inline]
    pub(crate) fn select_incremental(&mut self) {
        self.sort_changed();
        self.response.clear();
        for index in 0..self.changed.len() {
            let slot = self.changed[index];
            let entry = &mut self.entries[slot as usize];
            let has_records = entry.has_records();
            if entry.mark_sent() {
                self.response.push(slot);
            }
            if has_records {
                self.move_to_back(slot);
            }
        }
    }

    /// The partitions of the response, in order.
    pub(crate) fn response_keys(&self) -> impl Iterator<Item = &PartitionKey> {
        self.response.iter().map(|slot| &self.entries[*slot as usize].key)
    }

    /// The number of runs of consecutive partitions of one topic in the response.
    pub(crate) fn topic_runs(&self) -> usize {
        self.response.chunk_by(|a, b| self.have_same_topic(*a, *b)).count()
    }

    /// The run that starts at this index of the response.
    #[inline]
    pub(crate) fn topic_run(&self, first: usize) -> Range<usize> {
        let rest = self.response[first + 1..].iter();
        first..first + 1 + rest.take_while(|slot| self.have_same_topic(self.response[first], **slot)).count()
    }

    fn have_same_topic(&self, one: Slot, other: Slot) -> bool {
        self.entries[one as usize].key.topic == self.entries[other as usize].key.topic
    }

    /// The offset from which each partition of the response was read.
    pub(super) fn read_offsets(&self) -> impl Iterator<Item = i64> {
        self.response.iter().map(|slot| self.entries[*slot as usize].read_offset())
    }

    /// Has the next fetch of a pipelined session continue after the records of the response.
    pub(crate) fn advance_past_response(&mut self) {
        for &slot in &self.response {
            let entry = &mut self.entries[slot as usize];
            if entry.result.bytes > 0 {
                entry.sent_offset = entry.result.next_offset;
            }
        }
    }

    /// Returns one partition of the response with its result, whose records the caller may take.
    pub(crate) fn response_at(&mut self, index: usize) -> (&PartitionKey, &mut FetchedData) {
        let entry = &mut self.entries[self.response[index] as usize];
        (&entry.key, &mut entry.result)
    }

    /// Ends a fetch and drops its records. Unless the results `were_sent`, they also count for the next
    /// fetch.
    pub(crate) fn end_fetch(&mut self, were_sent: bool) {
        self.changed.retain(|slot| {
            let entry = &mut self.entries[*slot as usize];
            (entry.result.parts, entry.result.bytes, entry.result.is_limited) = (Pieces::new(), 0, false);
            entry.result.deferred = None;
            entry.result.is_refused = false;
            entry.result.aborted.iter_mut().for_each(Vec::clear);
            entry.is_changed =
                !were_sent || entry.read.is_none_or(|it| it.request.offset != entry.read_offset());
            entry.is_changed
        });
    }
}

#[cfg(test)]
mod tests;
