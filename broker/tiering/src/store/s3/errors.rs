//! The meaning of S3's error responses and of `object_store`'s errors.

use std::error::Error;

use reqwest::StatusCode;

use crate::store::ErrorKind;
use crate::store::backend::Failure;

/// Quotes only the code and the message, because the rest of the body may repeat the session token.
pub(super) fn rejection(status: StatusCode, body: &str) -> Failure {
    let (status_text, code) = (format!("HTTP {status}"), element(body, "Code"));
    let pieces: Vec<_> =
        [Some(status_text.as_str()), code, element(body, "Message")].into_iter().flatten().collect();
    let reason = pieces.join(": ");
    match (status.as_u16(), code.unwrap_or_default()) {
        // The 404 of a missing bucket or of a proxy does not show that the object is gone.
        (404, "NoSuchKey") => Failure::permanent(ErrorKind::NotFound, reason),
        (304 | 412, _) => Failure::permanent(ErrorKind::AlreadyExists, reason),
        // Each attempt is signed again, with credentials that may have been renewed.
        (400 | 403, "ExpiredToken" | "TokenRefreshRequired") => {
            Failure::transient(ErrorKind::AccessDenied, reason)
        }
        (400 | 403, code) if is_throttling(code) => Failure::transient(ErrorKind::Unavailable, reason),
        (401 | 403, _) | (400, "InvalidToken") => Failure::permanent(ErrorKind::AccessDenied, reason),
        (416, _) => Failure::permanent(ErrorKind::Corrupt, reason),
        (501, _) | (400, "NotImplemented") => Failure::permanent(ErrorKind::Unsupported, reason),
        (408 | 409 | 429 | 500.., _) | (400, "BadDigest" | "IncompleteBody" | "RequestTimeout") => {
            Failure::transient(ErrorKind::Unavailable, reason)
        }
        (300..400, _) => {
            Failure::permanent(ErrorKind::Unavailable, reason + " (check the region and endpoint)")
        }
        _ => Failure::permanent(ErrorKind::Unavailable, reason),
    }
}

/// S3 passes on the codes of other services, such as `KMS.ThrottlingException`.
fn is_throttling(code: &str) -> bool {
    code.contains("Throttl")
        || matches!(code, "SlowDown" | "RequestLimitExceeded" | "TooManyRequestsException")
}

/// The text of the first XML element with this name.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let cause = root_cause(&error);
        let known = cause.downcast_ref::<Self>().cloned();
        known.unwrap_or_else(|| Self::transient(ErrorKind::Unavailable, cause.to_string()))
    }
}

pub(super) fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}
