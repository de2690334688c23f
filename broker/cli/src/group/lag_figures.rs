//! A group's total lag, as `group describe` and `top` show it.

use client::lag::GroupLag;
use serde::Serialize;

#[derive(Clone, Copy, Serialize)]
pub(crate) struct LagFigures {
    /// In records. Null if the lag of a partition that may have records is unknown.
    lag: Option<i64>,
    /// The sum over the partitions whose lag is known.
    pub(crate) lag_at_least: i64,
    /// The offsets of the lag that were deleted before the group consumed them.
    pub(crate) deleted: i64,
    #[serde(skip)]
    is_partial: bool,
}

impl LagFigures {
    pub(crate) fn of(lag: &GroupLag) -> Self {
        let total = lag.records();
        Self {
            lag: total.exact(),
            lag_at_least: total.known.unwrap_or(0),
            deleted: lag.deleted(),
            is_partial: total.is_partial,
        }
    }

    /// For a group whose offsets could not be read.
    pub(crate) fn unknown() -> Self {
        Self { lag: None, lag_at_least: 0, deleted: 0, is_partial: true }
    }

    pub(crate) fn format(self, number: fn(i64) -> String) -> String {
        let lag = match self.lag {
            Some(lag) => number(lag),
            None if self.lag_at_least > 0 => format!("at least {}", number(self.lag_at_least)),
            None => if self.is_partial { "?" } else { "-" }.to_owned(),
        };
        if self.deleted > 0 { format!("{lag} ({} deleted unread)", number(self.deleted)) } else { lag }
    }
}
