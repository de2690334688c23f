//! One generator's share of a workload that several generators run together.
//!
//! There is no coordinator. Each generator derives the run's ID, and with it the topic names, from the
//! workload and the start time, and its own clients from its share number.

use std::fmt;
use std::str::FromStr;

use protocol::crc32c::crc32c;
use serde::{Deserialize, Serialize};

use crate::accounts::Statement;
use crate::clock::HostClock;
use crate::workload::Workload;

const SHARES_MAX: u32 = 1_000;

/// Share `number` of `count`, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Part {
    number: u32,
    count: u32,
}

/// What `merge` needs in addition to a generator's ordinary result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) part: Part,
    pub(crate) run: u32,
    pub(crate) topics: Vec<String>,
    pub(crate) clock: HostClock,
    pub(crate) accounts: Statement,
    /// One entry for each of the result's `seconds`.
    pub(crate) seconds: Vec<SecondHistograms>,
}

/// The encoded latency histograms of one second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecondHistograms {
    pub(crate) ack: String,
    pub(crate) end_to_end: String,
}

impl Part {
    pub(crate) const WHOLE: Self = Self { number: 1, count: 1 };

    /// The share's position, counted from 0.
    pub(crate) fn index(self) -> u32 {
        self.number - 1
    }

    pub(crate) fn count(self) -> u32 {
        self.count
    }

    /// All shares of the run, including this one.
    pub(crate) fn all(self) -> impl Iterator<Item = Self> {
        (1..=self.count).map(move |number| Self { number, ..self })
    }

    /// This share's IDs among `0..total`.
    pub(crate) fn ids(self, total: u32) -> impl ExactSizeIterator<Item = u32> {
        (self.index()..total).step_by(self.count as usize)
    }

    /// This share's fraction of the producers, and so of the rate.
    pub(crate) fn fraction_of(self, producers: u32) -> f64 {
        self.ids(producers).len() as f64 / f64::from(producers.max(1))
    }

    /// The run ID, which is the same for all shares.
    pub(crate) fn run_id(self, workload: &Workload, start_at_ms: i64) -> u32 {
        let identity = serde_json::to_vec(&(workload, start_at_ms, self.count));
        crc32c(&identity.expect("a workload can be written as JSON"))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split_once('/')
            .and_then(|(number, count)| {
                Some(Self { number: number.parse().ok()?, count: count.parse().ok()? })
            })
            .filter(|it| (1..=it.count).contains(&it.number) && it.count <= SHARES_MAX)
            .ok_or_else(|| {
                format!("expected I/N, such as 1/3, with I from 1 to N and N at most {SHARES_MAX}")
            })
    }
}

impl From<Part> for String {
    fn from(part: Part) -> Self {
        part.to_string()
    }
}

impl TryFrom<String> for Part {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_counted_from_one() {
        let part: Part = "2/3".parse().unwrap();
        assert_eq!(part.ids(8).collect::<Vec<_>>(), [1, 4, 7]);
        assert_eq!(part.all().map(|it| it.fraction_of(8)).collect::<Vec<_>>(), [0.375, 0.375, 0.25]);
        for text in ["0/2", "3/2", "1/0", "1", "/", "1/2/3", "1/1001"] {
            assert!(text.parse::<Part>().is_err(), "{text}");
        }
    }
}
