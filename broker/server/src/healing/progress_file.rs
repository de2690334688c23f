//! What the scrubber remembers of a log directory across restarts. If the file is lost, it starts over.

use std::fmt::Write;

use protocol::ids::Uuid;
use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::Disk;
use storage::format::SCRUB;

use crate::placement::PartitionId;

const FILE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// All data was checked or written after this time. Before the first complete pass, it is when the scrubber
    /// first ran.
    pub(super) checked_since_ms: i64,
    pub(super) has_complete_pass: bool,
    pub(super) position: Option<Position>,
}

/// The segment at which a pass continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) started_ms: i64,
    pub(super) id: PartitionId,
    pub(super) from_offset: i64,
}

impl Position {
    pub(super) fn first(started_ms: i64) -> Self {
        Self { started_ms, id: PartitionId { topic: Uuid::ZERO, index: 0 }, from_offset: 0 }
    }
}

impl Progress {
    /// When a pass is to start or continue. A time in the future means that the clock was set back.
    pub(super) fn due_ms(&self, period_ms: i64, now_ms: i64) -> i64 {
        match self.has_complete_pass && self.position.is_none() && self.checked_since_ms <= now_ms {
            true => self.checked_since_ms.saturating_add(period_ms),
            false => now_ms,
        }
    }

    /// Also returns the segments that were damaged.
    pub(super) async fn read(disk: &dyn Disk) -> Option<(Self, Vec<(PartitionId, i64)>)> {
        Self::parse(str::from_utf8(&read_small_file(disk, SCRUB, FILE_BYTES_MAX).await.ok()??).ok()?)
    }

    pub(super) async fn write(&self, disk: &dyn Disk, damaged: &[(PartitionId, i64)]) -> Result<(), Error> {
        write_atomically(disk, SCRUB, self.print(damaged).into_bytes()).await
    }

    fn print(&self, damaged: &[(PartitionId, i64)]) -> String {
        let word = if self.has_complete_pass { "checked" } else { "unchecked" };
        let mut text = format!("0\n{word} {}\n", self.checked_since_ms);
        if let Some(Position { started_ms, id, from_offset }) = self.position {
            let _ = writeln!(text, "pass {started_ms} {} {} {from_offset}", id.topic, id.index);
        }
        for (id, base_offset) in damaged {
            let _ = writeln!(text, "damaged {} {} {base_offset}", id.topic, id.index);
        }
        text
    }

    fn parse(text: &str) -> Option<(Self, Vec<(PartitionId, i64)>)> {
        let mut lines = text.strip_prefix("0\n")?.lines();
        let (word, since_ms) = lines.next()?.split_once(' ')?;
        let (checked_since_ms, has_complete_pass) = (since_ms.parse().ok()?, word == "checked");
        let mut progress = Self { checked_since_ms, has_complete_pass, position: None };
        let id = |topic: &str, index: &str| {
            Some(PartitionId { topic: topic.parse().ok()?, index: index.parse().ok()? })
        };
        let mut damaged = Vec::new();
        for line in lines {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["pass", started_ms, topic, index, offset] => {
                    let (started_ms, from_offset) = (started_ms.parse().ok()?, offset.parse().ok()?);
                    progress.position = Some(Position { started_ms, id: id(topic, index)?, from_offset });
                }
                ["damaged", topic, index, offset] => damaged.push((id(topic, index)?, offset.parse().ok()?)),
                _ => return None,
            }
        }
        Some((progress, damaged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_format_is_kept_and_a_pass_is_due_one_period_after_the_last_began() {
        let text =
            "0\nchecked 700\npass 900 BwcHBwcHBwcHBwcHBwcHBw 3 41\ndamaged BwcHBwcHBwcHBwcHBwcHBw 3 40\n";
        let id = PartitionId { topic: Uuid([7; 16]), index: 3 };
        let checked = Progress { checked_since_ms: 700, has_complete_pass: true, position: None };
        let running =
            Progress { position: Some(Position { started_ms: 900, id, from_offset: 41 }), ..checked };
        assert_eq!(Progress::parse(text), Some((running, vec![(id, 40)])));
        assert_eq!(running.print(&[(id, 40)]), text);
        assert_eq!([Progress::parse(&text.replace("pass", "pasr")), Progress::parse("")], [None, None]);
        assert_eq!([checked, running, Progress::default()].map(|it| it.due_ms(1000, 800)), [1700, 800, 800]);
        assert_eq!(checked.due_ms(1000, 600), 600, "the clock was set back");
    }
}
