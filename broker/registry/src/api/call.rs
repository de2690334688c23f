//! The inputs of a handler, and the checks that several handlers make.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::Mode;
use crate::limits::BODY_BYTES_MAX;
use crate::parser::Dependencies;
use crate::permission::{Environment, Operation};
use crate::request::{Request, Selector};
use crate::response::{Code, Response, Result};
use crate::state::Registry;
use crate::subject::Subject;
use crate::versions::{Version, VersionKey};

pub(super) struct Call<'a> {
    pub registry: &'a Registry,
    pub request: &'a Request,
    pub body: &'a [u8],
    pub environment: &'a Environment<'a>,
}

impl<'a> Call<'a> {
    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.request.query.flag(name)
    }

    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T> {
        if self.body.len() > BODY_BYTES_MAX {
            return Err(Code::TooLarge.with(format!("The request body exceeds {BODY_BYTES_MAX} bytes")));
        }
        let invalid = |why: String| Code::BadRequest.with(format!("Invalid request body: {why}"));
        let body = json::text::decode(self.body).map_err(|error| invalid(error.to_string()))?;
        serde_json::from_str(&body).map_err(|error| invalid(error.to_string()))
    }

    /// Responds with the requested page of a list.
    pub(super) fn list(&self, items: impl IntoIterator<Item: Serialize>) -> Result {
        Ok(Response::json(&self.request.query.page(items)?.collect::<Vec<_>>()))
    }

    pub(super) fn follow_alias(&self, subject: &Subject, operation: Operation) -> Result<Subject> {
        let Some(target) = self.registry.alias_target(subject) else { return Ok(subject.clone()) };
        self.environment.require_on(operation.on(&target), &format!("the target of alias '{subject}'"))?;
        Ok(target)
    }

    /// The parsed form of a schema, and its errors, reveal the schemas that it refers to.
    pub(super) fn require_readable(&self, dependencies: &Dependencies<'_>) -> Result<()> {
        dependencies
            .subjects()
            .try_for_each(|it| self.environment.require_on(Operation::Read.on(it), "a referenced subject"))
    }

    pub(super) fn require_writable(&self, scope: &Subject) -> Result<()> {
        match self.registry.mode(scope) {
            Mode::ReadWrite | Mode::Import => Ok(()),
            Mode::ReadOnly | Mode::ReadOnlyOverride => Err(Code::NotPermitted.with(if scope.is_context() {
                format!("Context '{}' is in read-only mode", scope.context_name())
            } else {
                format!("Subject '{scope}' is in read-only mode")
            })),
        }
    }

    /// Returns the subject's highest version, or the error for a missing subject.
    pub(super) fn require_subject(&self, subject: &Subject, with_deleted: bool) -> Result<&'a Arc<Version>> {
        let last = self.registry.versions.all(subject).rfind(|it| with_deleted || !it.is_deleted);
        last.ok_or_else(|| subject_not_found(subject))
    }

    pub(super) fn select(
        &self,
        subject: &Subject,
        selector: Selector,
        with_deleted: bool,
    ) -> Result<&'a Arc<Version>> {
        let last = self.require_subject(subject, with_deleted)?;
        let Selector::Number(version) = selector else { return Ok(last) };
        let found = self.registry.versions.get(&VersionKey { subject: subject.clone(), version });
        found
            .filter(|it| with_deleted || !it.is_deleted)
            .ok_or_else(|| Code::VersionNotFound.with(format!("Version {version} not found.")))
    }
}

pub(super) fn subject_not_found(subject: &Subject) -> Response {
    Code::SubjectNotFound.with(format!("Subject '{subject}' not found."))
}
