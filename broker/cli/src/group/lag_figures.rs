//! A group's total lag, as `group describe` and `top` show it.

use client::lag::GroupLag;
use client::omissions::{OmissionReason, Omissions};
use serde::Serialize;

use crate::output::remark;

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
    /// Whether the lag is known for every partition that has a committed offset.
    #[serde(skip)]
    covers_commits: bool,
}

impl LagFigures {
    pub(crate) fn of(lag: &GroupLag) -> Self {
        let total = lag.records();
        Self {
            lag: total.exact(),
            lag_at_least: total.known.unwrap_or(0),
            deleted: lag.deleted(),
            is_partial: total.is_partial,
            covers_commits: lag.partitions.iter().all(|it| it.committed_offset.is_none() || it.lag.is_some()),
        }
    }

    /// For a group whose offsets could not be read.
    pub(crate) fn unknown() -> Self {
        Self { lag: None, lag_at_least: 0, deleted: 0, is_partial: true, covers_commits: false }
    }

    /// For scripts: a number or `?`. Partitions without a commit add nothing, but are never hidden by a 0.
    pub(crate) fn plain(self) -> String {
        let is_known = !self.is_partial || self.covers_commits && self.lag_at_least > 0;
        if is_known { self.lag_at_least.to_string() } else { "?".to_owned() }
    }

    /// Reports on standard error what [`Self::plain`] leaves out.
    pub(crate) fn remark_deleted(self, group: &str) {
        if self.deleted > 0 {
            remark(&format!("the lag of group {group} includes {} deleted unread", self.deleted));
        }
    }

    /// For people.
    pub(crate) fn format(self, number: fn(i64) -> String) -> String {
        let lag = match self.lag {
            Some(lag) => number(lag),
            None if self.lag_at_least > 0 => format!("at least {}", number(self.lag_at_least)),
            None => if self.is_partial { "?" } else { "-" }.to_owned(),
        };
        if self.deleted > 0 { format!("{lag} ({} deleted unread)", number(self.deleted)) } else { lag }
    }
}

/// A lag that is unknown although the brokers responded is no failure: a new group has no commits yet.
/// Reports such omissions on standard error, and returns the others.
pub(crate) fn remark_unless_outage(omissions: &Omissions) -> Omissions {
    let mut outages = Omissions::default();
    for it in omissions.iter() {
        match it.reason {
            OmissionReason::Unavailable => outages.add(it.reason, &it.message),
            _ => remark(&it.message),
        }
    }
    outages
}
