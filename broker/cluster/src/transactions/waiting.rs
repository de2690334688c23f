//! Requests for the next transaction that arrive while the previous one's markers are being written. Kafka
//! makes the client retry; Millstream parks the request, since the wait is usually short.

use std::collections::{BTreeMap, VecDeque};

use super::Name;
use super::command::Command;
use crate::machine::Uptime;

/// After this long a parked request fails with CONCURRENT_TRANSACTIONS, and the client retries.
pub(super) const WAIT_TIMEOUT_MS: i64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct ParkedCommands {
    /// The parked commands by id, with their deadlines, in arrival order.
    commands: BTreeMap<Name, VecDeque<(Uptime, Command)>>,
    /// The deadlines in arrival order. Entries after the first may belong to commands that were already
    /// released.
    deadlines: VecDeque<(Uptime, Name)>,
}

impl ParkedCommands {
    pub(super) fn add(&mut self, command: Command, now: Uptime) {
        let id = Name::from(command.id().expect("only commands with a transactional id are parked"));
        let deadline = Uptime(now.0 + WAIT_TIMEOUT_MS);
        self.deadlines.push_back((deadline, id.clone()));
        self.commands.entry(id).or_default().push_back((deadline, command));
    }

    /// Releases the commands for an id whose transaction has completed.
    pub(super) fn release(&mut self, id: &str) -> VecDeque<(Uptime, Command)> {
        let released = self.commands.remove(id).unwrap_or_default();
        self.drop_released_deadlines();
        released
    }

    /// Drops the leading deadlines of released commands. Nearly all commands are released, and each deadline
    /// would otherwise cause a tick.
    fn drop_released_deadlines(&mut self) {
        while let Some((deadline, id)) = self.deadlines.front()
            && self.commands.get(id).and_then(VecDeque::front).is_none_or(|(first, _)| first > deadline)
        {
            self.deadlines.pop_front();
        }
    }

    /// Removes and returns the commands whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Uptime) -> Vec<Command> {
        let mut expired = Vec::new();
        while self.deadlines.front().is_some_and(|(deadline, _)| *deadline <= now) {
            let Some((deadline, id)) = self.deadlines.pop_front() else { break };
            let Some(commands) = self.commands.get_mut(&id) else { continue };
            let due = commands.iter().take_while(|(of, _)| *of <= deadline).count();
            expired.extend(commands.drain(..due).map(|(_, command)| command));
            if commands.is_empty() {
                self.commands.remove(&id);
            }
        }
        self.drop_released_deadlines();
        expired
    }

    pub(super) fn deadline(&self) -> Option<Uptime> {
        self.deadlines.front().map(|(deadline, _)| *deadline)
    }
}
