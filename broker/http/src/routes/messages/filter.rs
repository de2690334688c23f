//! The search that a request's parameters describe.

use client::expression::Expression;
use client::search::{Filter, Scope};

use super::model::{Browse, Reading, SearchScope};
use crate::error::ApiError;

const TEXT_BYTES_MAX: usize = 1_024;

impl Browse {
    pub(super) fn filter(&self) -> Result<Filter, ApiError> {
        let key = self.key.clone().map(|key| self.key_encoding.decode("key", key)).transpose()?;
        let text = self.q.as_deref().filter(|text| !text.is_empty());
        if text.is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(ApiError::bad_request(format!("`q` must have at most {TEXT_BYTES_MAX} bytes")));
        }
        let scope = match self.search_in {
            SearchScope::All => Scope::All,
            SearchScope::Key => Scope::Key,
            SearchScope::Value => Scope::Value,
            SearchScope::Headers => Scope::Headers,
        };
        let expression = self.expression().map(Expression::parse).transpose();
        let expression = expression.map_err(|why| ApiError::bad_request(format!("invalid filter: {why}")))?;
        Ok(Filter::new(key, text, scope, self.match_case).with_expression(expression))
    }

    pub(super) fn reading(&self) -> Reading {
        Reading { readable: self.reading.readable || self.expression().is_some(), ..self.reading }
    }

    fn expression(&self) -> Option<&str> {
        self.filter.as_deref().filter(|text| !text.trim().is_empty())
    }
}
