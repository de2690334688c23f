//! Requests for the next transaction that arrive while the previous one's markers are being written. Kafka
//! makes the client retry; Millstream parks the request, since the wait is usually short.

use std::collections::{BTreeMap, VecDeque};

use super::Name;
use super::command::Command;
use crate::machine::Uptime;

/// After this long a parked request fails with CONCURRENT_TRANSACTIONS, and the client retries.
pub(super) const PATIENCE_MS: i64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// The parked commands by id, with their deadlines, in arrival order.
    commands: BTreeMap<Name, VecDeque<(Uptime, Command)>>,
    /// The deadlines in arrival order. Entries after the first may belong to commands that were already
    /// released.
    ends: VecDeque<(Uptime, Name)>,
}

impl Waiting {
    pub(super) fn add(&mut self, command: Command, now: Uptime) {
        let id = Name::from(command.id().expect("only commands with a transactional id are parked"));
        let end = Uptime(now.0 + PATIENCE_MS);
        self.ends.push_back((end, id.clone()));
        self.commands.entry(id).or_default().push_back((end, command));
    }

    /// Releases the commands for an id whose transaction has completed.
    pub(super) fn release(&mut self, id: &str) -> VecDeque<(Uptime, Command)> {
        let released = self.commands.remove(id).unwrap_or_default();
        self.forget_served();
        released
    }

    /// Drops the leading deadlines of released commands. Nearly all commands are released, and each deadline
    /// would otherwise cause a tick.
    fn forget_served(&mut self) {
        while let Some((end, id)) = self.ends.front()
            && self.commands.get(id).and_then(VecDeque::front).is_none_or(|(first, _)| first > end)
        {
            self.ends.pop_front();
        }
    }

    /// Removes and returns the commands whose deadline has passed.
    pub(super) fn impatient(&mut self, now: Uptime) -> Vec<Command> {
        let mut over = Vec::new();
        while self.ends.front().is_some_and(|(end, _)| *end <= now) {
            let Some((end, id)) = self.ends.pop_front() else { break };
            let Some(commands) = self.commands.get_mut(&id) else { continue };
            let due = commands.iter().take_while(|(of, _)| *of <= end).count();
            over.extend(commands.drain(..due).map(|(_, command)| command));
            if commands.is_empty() {
                self.commands.remove(&id);
            }
        }
        self.forget_served();
        over
    }

    pub(super) fn deadline(&self) -> Option<Uptime> {
        self.ends.front().map(|(end, _)| *end)
    }
}
