//! What `produce` has written when it stops, and where to resume.

use client::producer::{Appended, ProduceError};

/// A line of one of the inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) input: usize,
    pub(super) line: u64,
}

#[derive(Default)]
pub(super) struct Receipt {
    pub(super) acknowledged: u64,
    /// The first line that was not acknowledged.
    pub(super) resume_at: Option<Position>,
    /// How many of the acknowledged records come after that line, because other partitions accepted them.
    pub(super) acknowledged_later: u64,
    /// How many records may have been written without an acknowledgement.
    pub(super) in_doubt: u64,
}

impl Receipt {
    /// Takes the outcomes in the order of their lines.
    pub(super) fn count(&mut self, position: Position, outcome: &Result<Appended, ProduceError>) {
        if let Err(error) = outcome {
            self.resume_at.get_or_insert(position);
            self.in_doubt += u64::from(error.is_in_doubt);
        } else {
            self.acknowledged += 1;
            self.acknowledged_later += u64::from(self.resume_at.is_some());
        }
    }

    pub(super) fn describe(&self, input_names: &[&str], has_acks: bool) -> String {
        let Position { input, line } = self.resume_at.unwrap_or(Position { input: 0, line: 1 });
        let were = if self.acknowledged == 1 { "record was" } else { "records were" };
        let done = if has_acks { "acknowledged" } else { "sent, without acknowledgements" };
        let earlier = if input > 0 { ", without the files before it" } else { "" };
        let mut text = format!(
            "{} {were} {done}; resume at line {line} of {} with --from-line {line}{earlier}",
            self.acknowledged, input_names[input]
        );
        if self.acknowledged_later > 0 {
            text += &format!(
                "\n  resuming repeats {} of them, which other partitions accepted",
                self.acknowledged_later
            );
        }
        if self.in_doubt > 0 {
            text += &format!("\n  {} more may have been written without an acknowledgement", self.in_doubt);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn possible_duplicates_are_counted() {
        let resume_at = Some(Position { input: 1, line: 8 });
        assert_eq!(
            Receipt { acknowledged: 20, resume_at, acknowledged_later: 3, in_doubt: 4 }
                .describe(&["a", "b"], true),
            "20 records were acknowledged; resume at line 8 of b with --from-line 8, without the files before \
             it\n  resuming repeats 3 of them, which other partitions accepted\n  4 more may have been written \
             without an acknowledgement"
        );
    }
}
