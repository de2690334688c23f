//! Requests for a next transaction while the last one's markers are being written. Kafka sends them away to ask again; here they wait
//! for the moment that it mostly takes.

use std::collections::{BTreeMap, VecDeque};

use super::Name;
use super::command::Command;
use crate::machine::Uptime;

/// After so long a client is told to ask again.
pub(super) const PATIENCE_MS: i64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// In the order asked.
    commands: BTreeMap<Name, VecDeque<(Uptime, Command)>>,
    /// When somebody's patience ends, in the order asked. Behind the first, who was served meanwhile is still here.
    ends: VecDeque<(Uptime, Name)>,
}

impl Waiting {
    pub(super) fn add(&mut self, command: Command, now: Uptime) {
        let id = Name::from(command.id().expect("only what is about an id waits"));
        let end = Uptime(now.0 + PATIENCE_MS);
        self.ends.push_back((end, id.clone()));
        self.commands.entry(id).or_default().push_back((end, command));
    }

    /// The transaction is over.
    pub(super) fn release(&mut self, id: &str) -> VecDeque<(Uptime, Command)> {
        let released = self.commands.remove(id).unwrap_or_default();
        self.forget_served();
        released
    }

    /// Nearly everybody is, and the clock would come for each of them.
    fn forget_served(&mut self) {
        while let Some((end, id)) = self.ends.front()
            && self.commands.get(id).and_then(VecDeque::front).is_none_or(|(first, _)| first > end)
        {
            self.ends.pop_front();
        }
    }

    /// Those whose patience is at its end.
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
