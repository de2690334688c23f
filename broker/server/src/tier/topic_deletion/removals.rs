//! The deletions of topics that this broker has seen, and of which the store may not know yet.
//!
//! A snapshot of the metadata log forgets a deletion, so it waits until these are in a file. The file has a
//! line with its version, and one per topic: the id and, for a tiered topic, its name and partition count.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use protocol::ids::Uuid;
use reactor::offload::offload_to;
use reactor::{Pool, host};
use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::{Class, Disk};

use crate::context::CoreContext;
use crate::mailbox;
use crate::metadata::ControllerClient;
use crate::partition::partitions::Partitions;
use crate::promise::Notifier;

const FILE: &str = "millstream-deleted-topics";
const HEADER: &str = "0\n";
/// A deletion that is forgotten before it is carried out only waits for the grace period.
const REMOVALS_MAX: usize = 100_000;
const FILE_BYTES_MAX: usize = 300 * REMOVALS_MAX;
const SAVE_BACKOFF: Duration = Duration::from_secs(20);

/// `None` for a topic that is not known to have been tiered.
pub(super) type Topics = BTreeMap<Uuid, Option<TieredTopic>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TieredTopic {
    pub(super) name: Arc<str>,
    pub(super) partitions: i32,
}

pub(super) struct Removals {
    context: Rc<CoreContext>,
    partitions: Rc<Partitions>,
    topics: RefCell<Topics>,
    is_loaded: Cell<bool>,
    is_changed: Cell<bool>,
    changes: Notifier,
}

impl Removals {
    pub(super) fn new(context: &Rc<CoreContext>, partitions: &Rc<Partitions>) -> Rc<Self> {
        assert_eq!(context.core, 0, "one core writes the file");
        let (context, partitions) = (context.clone(), partitions.clone());
        let (topics, is_loaded, is_changed, changes) = Default::default();
        Rc::new(Self { context, partitions, topics, is_loaded, is_changed, changes })
    }

    pub(super) fn start(self: &Rc<Self>) {
        hold_snapshots(self.is_changed.get());
        host().spawn(Class::Background, Box::pin(self.clone().run()));
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.is_loaded.get()
    }

    pub(super) fn contains(&self, id: Uuid) -> bool {
        self.topics.borrow().contains_key(&id)
    }

    pub(super) fn topics(&self) -> Topics {
        self.topics.borrow().clone()
    }

    pub(super) fn add(&self, id: Uuid, topic: Option<TieredTopic>) {
        if self.insert(id, topic) {
            hold_snapshots(true);
            self.save_soon();
        }
    }

    pub(super) fn forget(&self, ids: &[Uuid]) {
        for id in ids {
            self.topics.borrow_mut().remove(id);
            self.save_soon();
        }
    }

    /// Returns whether that is news.
    fn insert(&self, id: Uuid, topic: Option<TieredTopic>) -> bool {
        let mut topics = self.topics.borrow_mut();
        let is_new = match topics.get(&id) {
            Some(known) => known.is_none() && topic.is_some(),
            None => topics.len() < REMOVALS_MAX,
        };
        if is_new {
            topics.insert(id, topic);
        }
        is_new
    }

    fn save_soon(&self) {
        self.is_changed.set(true);
        self.changes.notify_all();
    }

    async fn run(self: Rc<Self>) {
        if let Err(error) = self.load().await {
            tracing::warn!(%error, "cannot read which topics were deleted; their objects stay for the grace period");
        }
        self.is_loaded.set(true);
        while !self.context.is_closing() || self.is_changed.get() {
            self.changes.until(|| self.is_changed.take().then_some(())).await;
            if let Err(error) = self.save().await {
                tracing::warn!(%error, "cannot save which topics were deleted");
                self.is_changed.set(true);
                host().sleep(SAVE_BACKOFF).await;
            }
            hold_snapshots(self.is_changed.get());
        }
    }

    async fn load(&self) -> Result<(), Error> {
        let Some(disk) = self.disk() else { return Ok(()) };
        let Some(bytes) = read_small_file(&*disk, FILE, FILE_BYTES_MAX).await? else { return Ok(()) };
        for (id, topic) in offload_to(Pool::Lookup, move || decode(&bytes)).await {
            self.insert(id, topic);
        }
        Ok(())
    }

    async fn save(&self) -> Result<(), Error> {
        let Some(disk) = self.disk() else { return Ok(()) };
        let topics = self.topics();
        write_atomically(&*disk, FILE, offload_to(Pool::Lookup, move || encode(&topics)).await).await
    }

    fn disk(&self) -> Option<Rc<dyn Disk>> {
        self.partitions.log_dirs.iter().find(|it| !it.health.is_offline()).map(|it| it.disk.clone())
    }
}

fn hold_snapshots(is_held: bool) {
    if let Some(feed) = mailbox::local::<ControllerClient>().feed() {
        feed.set_saving_removals(is_held);
    }
}

fn encode(topics: &Topics) -> Vec<u8> {
    let lines = topics.iter().map(|(id, topic)| match topic {
        Some(TieredTopic { name, partitions }) => format!("{id} {name} {partitions}\n"),
        None => format!("{id}\n"),
    });
    std::iter::once(HEADER.to_owned()).chain(lines).collect::<String>().into_bytes()
}

/// Skips corrupt lines.
fn decode(bytes: &[u8]) -> Topics {
    let parse = |line: &str| match Vec::from_iter(line.split(' '))[..] {
        [id] => Some((id.parse().ok()?, None)),
        [id, name, count] => {
            Some((id.parse().ok()?, Some(TieredTopic { name: name.into(), partitions: count.parse().ok()? })))
        }
        _ => None,
    };
    String::from_utf8_lossy(bytes)
        .strip_prefix(HEADER)
        .unwrap_or_default()
        .lines()
        .filter_map(parse)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrupt_line_loses_no_other_deletion() {
        let tiered = TieredTopic { name: "orders".into(), partitions: 3 };
        let topics = Topics::from([(Uuid([1; 16]), None), (Uuid([2; 16]), Some(tiered))]);
        assert_eq!(decode(&[&encode(&topics)[..], b"\xff 1\n"].concat()), topics);
    }
}
