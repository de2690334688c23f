//! Filtering, sorting and paging of lists. A route's parameters include [`Paging`] with `#[serde(flatten)]`.

use std::cmp::Ordering;

use client::omissions::{OmissionReason, Omissions};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::brokers::Completeness;
use crate::error::ApiError;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1_000;
const CSV_LIMIT_MAX: usize = 100_000;

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct Paging {
    /// How many items to skip.
    #[serde(default)]
    pub(crate) offset: usize,
    /// The most items to return: 50 by default and 1,000 at most. For CSV, both are 100,000.
    pub(crate) limit: Option<usize>,
    /// Keeps the items whose name contains this text, ignoring case.
    pub(crate) q: Option<String>,
    /// The field to sort by.
    pub(crate) sort: Option<String>,
    pub(crate) order: Option<Order>,
    pub(crate) format: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    Asc,
    Desc,
}

/// A route with a `format` parameter of this type returns CSV on request, without the handler's help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Json,
    Csv,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// The number of items on all pages.
    pub(crate) total: usize,
    pub(crate) offset: usize,
    pub(crate) limit: usize,
}

/// A page of a list that can lack items, or some of their fields.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub(crate) struct PartialPage<T> {
    #[serde(flatten)]
    page: Page<T>,
    #[serde(flatten)]
    completeness: Completeness,
}

/// A value of `sort`, and its ascending order.
pub(crate) type SortKey<T> = (&'static str, fn(&T, &T) -> Ordering);

/// Orders figures that may be unknown, with those first.
pub(crate) fn compare_known(a: Option<f64>, b: Option<f64>) -> Ordering {
    a.partial_cmp(&b).unwrap_or(Ordering::Equal)
}

impl Paging {
    /// Whether `name` passes the filter `q`.
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.q.as_ref().is_none_or(|q| q.is_empty() || name.to_lowercase().contains(&q.to_lowercase()))
    }

    /// Sorts by the requested key, or by the first. Equal items keep their order.
    pub(crate) fn sort<T>(&self, items: &mut [T], keys: &[SortKey<T>]) -> Result<(), ApiError> {
        let key = keys.iter().find(|(name, _)| self.sort.as_ref().is_none_or(|sort| sort == name));
        let (_, compare) = key.ok_or_else(|| {
            let names: Vec<&str> = keys.iter().map(|(name, _)| *name).collect();
            ApiError::bad_request(format!("`sort` must be one of {}", names.join(", ")))
        })?;
        match self.order {
            Some(Order::Desc) => items.sort_by(|a, b| compare(b, a)),
            Some(Order::Asc) | None => items.sort_by(compare),
        }
        Ok(())
    }

    /// Takes the requested page of filtered and sorted items.
    pub(crate) fn page<T>(&self, items: Vec<T>) -> Result<Page<T>, ApiError> {
        let (default, max) = match self.format {
            Some(Format::Csv) => (CSV_LIMIT_MAX, CSV_LIMIT_MAX),
            Some(Format::Json) | None => (LIMIT_DEFAULT, LIMIT_MAX),
        };
        let (total, offset, limit) = (items.len(), self.offset, self.limit.unwrap_or(default));
        if limit > max {
            return Err(ApiError::bad_request(format!("`limit` must be at most {max}")));
        }
        if self.format == Some(Format::Csv) && self.limit.is_none() && total.saturating_sub(offset) > max {
            return Err(incomplete_csv(&format!("the list has {total} rows; set `offset` and `limit`")));
        }
        Ok(Page { items: items.into_iter().skip(offset).take(limit).collect(), total, offset, limit })
    }

    /// Refuses a CSV file if an outage has kept rows from being listed. Unlike an unknown figure, which is an
    /// empty cell, that would go unnoticed.
    pub(crate) fn check_rows(&self, of_listing: &Omissions) -> Result<(), ApiError> {
        match of_listing.iter().find(|it| it.reason == OmissionReason::Unavailable) {
            Some(outage) if self.format == Some(Format::Csv) => Err(incomplete_csv(&outage.message)),
            _ => Ok(()),
        }
    }
}

impl<T> Page<T> {
    pub(crate) fn partial(self, completeness: Completeness) -> PartialPage<T> {
        PartialPage { page: self, completeness }
    }

    /// Replaces the items, for details that are too expensive to collect for more than one page.
    pub(crate) fn map<U>(self, detail: impl FnMut(T) -> U) -> Page<U> {
        let Self { items, total, offset, limit } = self;
        Page { items: items.into_iter().map(detail).collect(), total, offset, limit }
    }
}

fn incomplete_csv(why: &str) -> ApiError {
    ApiError::conflict(format!("the CSV file would be incomplete: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_taken_after_filtering_and_sorting() {
        let (q, order) = (Some("A".to_owned()), Some(Order::Desc));
        let paging = Paging { offset: 1, limit: Some(2), q, order, ..Paging::default() };
        let mut names = vec!["ab", "x", "ad", "aa", "ac"];
        names.retain(|it| paging.matches(it));
        paging.sort(&mut names, &[("name", |a, b| a.cmp(b))]).unwrap();
        let page = paging.page(names).unwrap();
        assert_eq!((page.items, page.total), (vec!["ac", "ab"], 4));
    }

    #[test]
    fn an_unknown_sort_key_and_a_large_limit_are_refused() {
        let paging = Paging { sort: Some("size".to_owned()), limit: Some(1_001), ..Paging::default() };
        let error = paging.sort(&mut [1], &[("name", |a, b| a.cmp(b))]).unwrap_err();
        assert_eq!(error.message, "`sort` must be one of name");
        assert_eq!(paging.page(vec![1]).unwrap_err().message, "`limit` must be at most 1000");
    }
}
