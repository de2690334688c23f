//! Responses and error codes.

use serde::Serialize;
use serde_json::json;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub body: String,
}

/// An error is the response that reports it.
pub(crate) type Result<T = Response, E = Response> = std::result::Result<T, E>;

impl Response {
    /// The status is the first three digits of `code`.
    pub fn error(code: u32, message: &str) -> Self {
        let status = if code < 1000 { code } else { code / 100 };
        Self { status: status as u16, body: json!({"error_code": code, "message": message}).to_string() }
    }

    pub(crate) fn json(value: &impl Serialize) -> Self {
        Self::text(crate::json::print(value))
    }

    pub(crate) fn text(body: String) -> Self {
        Self { status: 200, body }
    }

    pub(crate) fn no_content() -> Self {
        Self { status: 204, body: String::new() }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Code {
    BadRequest = 400,
    NoRoute = 404,
    MethodNotAllowed = 405,
    TargetTooLong = 414,
    Denied = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    InvalidAssociation = 42212,
    TimedOut = 50002,
}

impl Code {
    pub(crate) fn with(self, message: impl AsRef<str>) -> Response {
        Response::error(self as u32, message.as_ref())
    }
}

impl From<schema::SchemaError> for Response {
    fn from(error: schema::SchemaError) -> Self {
        Code::InvalidSchema.with(format!("Invalid schema: {error}"))
    }
}

impl From<schema::Cancelled> for Response {
    fn from(_: schema::Cancelled) -> Self {
        Code::TimedOut.with("The request took too long")
    }
}
