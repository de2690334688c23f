//! What became of each move of a plan, for the message of a command that stops half-way.

use std::collections::BTreeMap;

use client::admin::cluster::TopicPartition;

use super::format_partition;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Submitted, and not seen to end.
    Running,
    Done,
    Canceled,
    Failed,
}

pub(super) struct Outcome {
    planned: usize,
    /// Lacks the moves that were not started.
    states: BTreeMap<TopicPartition, State>,
}

impl Outcome {
    pub(super) fn new(planned: usize) -> Self {
        Self { planned, states: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, topic_partition: TopicPartition, state: State) {
        self.states.insert(topic_partition, state);
    }

    pub(super) fn is(&self, topic_partition: &TopicPartition, state: State) -> bool {
        self.states.get(topic_partition) == Some(&state)
    }

    pub(super) fn with_state(&self, state: State) -> impl Iterator<Item = &TopicPartition> {
        self.states.iter().filter(move |(_, it)| **it == state).map(|(topic_partition, _)| topic_partition)
    }

    /// Returns one line per state. The completed moves were already printed, so they are only counted.
    pub(super) fn summary(&self) -> Vec<String> {
        let done = self.with_state(State::Done).count();
        let mut lines = vec![format!("completed: {done} of {} partitions", self.planned)];
        let labels = [
            (State::Running, "may be in progress"),
            (State::Canceled, "canceled"),
            (State::Failed, "failed"),
        ];
        for (state, label) in labels {
            let names: Vec<String> = self.with_state(state).map(format_partition).collect();
            if !names.is_empty() {
                lines.push(format!("{label}: {}", names.join(" ")));
            }
        }
        if self.states.len() < self.planned {
            lines.push(format!("not started: {}", self.planned - self.states.len()));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_accounts_for_every_move() {
        let mut outcome = Outcome::new(7);
        for (index, state) in (0..).zip([State::Done, State::Running, State::Failed, State::Running]) {
            outcome.set(("t".to_owned(), index), state);
        }
        let expected =
            ["completed: 1 of 7 partitions", "may be in progress: t:1 t:3", "failed: t:2", "not started: 3"];
        assert_eq!(outcome.summary(), expected);
    }
}
