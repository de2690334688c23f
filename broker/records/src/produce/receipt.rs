//! What `produce` has written when it stops, and where to resume.

/// A line of one of the inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub input: usize,
    pub line: u64,
}

pub struct Receipt {
    pub acknowledged: u64,
    /// The first line that was not acknowledged.
    pub(super) resume_at: Position,
    /// How many of the acknowledged records come after that line, because other partitions accepted them.
    pub(super) acknowledged_later: u64,
    /// How many records may have been written without an acknowledgement.
    pub(super) in_doubt: u64,
}

impl Receipt {
    pub fn describe(&self, input_names: &[&str], has_acks: bool) -> String {
        let Position { input, line } = self.resume_at;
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
        let resume_at = Position { input: 1, line: 8 };
        assert_eq!(
            Receipt { acknowledged: 20, resume_at, acknowledged_later: 3, in_doubt: 4 }
                .describe(&["a", "b"], true),
            "20 records were acknowledged; resume at line 8 of b with --from-line 8, without the files before \
             it\n  resuming repeats 3 of them, which other partitions accepted\n  4 more may have been written \
             without an acknowledgement"
        );
    }
}
