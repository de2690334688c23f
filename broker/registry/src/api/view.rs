//! A version in a response. Routes differ in their fields, and some clients reject additional ones.

use std::borrow::Cow;

use serde::Serialize;

use super::call::Call;
use crate::content::Content;
use crate::parser::Dependencies;
use crate::response::{Response, Result};
use crate::subject::Subject;
use crate::versions::Version;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<&'a Subject>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    pub guid: String,
    #[serde(flatten)]
    pub content: Cow<'a, Content>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<i32>,
    #[serde(flatten)]
    pub status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aliases: Option<&'a Vec<&'a Subject>>,
}

#[derive(Serialize)]
pub(super) struct Status {
    ts: i64,
    deleted: bool,
}

pub(super) fn stored(version: &Version) -> View<'_> {
    View {
        subject: Some(&version.key.subject),
        id: Some(version.id),
        version: Some(version.key.version),
        guid: version.guid.to_string(),
        content: Cow::Borrowed(&version.content),
        max_id: None,
        status: Some(Status { ts: version.timestamp_ms, deleted: version.is_deleted }),
        aliases: None,
    }
}

/// Applies the parameters `format` and `referenceFormat`.
pub(super) fn of<'a>(call: &Call<'_>, version: &'a Version) -> Result<View<'a>> {
    let mut view = stored(version);
    if let Some(format) = call.request.query.get("format") {
        let dependencies = Dependencies::of(&call.registry.versions, version)?;
        call.require_readable(&dependencies)?;
        call.environment.cancellation.check()?;
        if let Some(text) = call
            .registry
            .cache
            .parse(version, &dependencies, call.environment.cancellation)?
            .formatted_text(format)
        {
            view.content.to_mut().text = text;
        }
    }
    if call.request.query.get("referenceFormat").is_some_and(|it| it.eq_ignore_ascii_case("qualified")) {
        for reference in
            view.content.to_mut().references.iter_mut().filter(|it| !it.subject.starts_with(":."))
        {
            reference.subject = version.key.subject.resolve(&reference.subject).to_string();
        }
    }
    Ok(view)
}

pub(super) fn text(call: &Call<'_>, version: &Version) -> Result {
    Ok(Response::text(of(call, version)?.content.into_owned().text))
}
