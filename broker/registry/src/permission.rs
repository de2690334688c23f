//! What a caller may do.

use schema::Cancellation;

use crate::response::{Code, Result};
use crate::subject::Subject;

/// What a decision depends on besides the registry and the request.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    pub cluster_id: &'a str,
    pub permits: &'a dyn Fn(Permission<'_>, Check) -> bool,
    /// Once it is cancelled, the decision is an error without records.
    pub cancellation: &'a Cancellation<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission<'a> {
    pub operation: Operation,
    /// A subject or context in canonical form, such as `orders`, `:.team:orders` or `:.team:`. `None` is the
    /// registry as a whole, which includes the settings of the default context.
    pub subject: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Write,
    Delete,
    DescribeConfig,
    AlterConfig,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// A denial fails the request, so the check belongs in the audit log.
    Decisive,
    /// A denial only leaves something out of the response.
    Filter,
}

impl Operation {
    pub(crate) fn on(self, subject: &Subject) -> Permission<'_> {
        let is_global = subject.is_default_context() || subject.is_global();
        Permission { operation: self, subject: (!is_global).then(|| subject.as_str()) }
    }
}

impl Environment<'_> {
    pub(crate) fn may_read(&self, subject: &Subject) -> bool {
        (self.permits)(Operation::Read.on(subject), Check::Filter)
    }

    /// Requires a permission on a subject that the caller named.
    pub(crate) fn require(&self, permission: Permission<'_>) -> Result<()> {
        match permission.subject {
            Some(subject) => self.require_on(permission, &format!("subject '{subject}'")),
            None => self.require_on(permission, "the registry"),
        }
    }

    /// Requires a permission. The error has `description` in place of the subject, whose name may be secret.
    pub(crate) fn require_on(&self, permission: Permission<'_>, description: &str) -> Result<()> {
        if (self.permits)(permission, Check::Decisive) {
            return Ok(());
        }
        Err(Code::Denied
            .with(format!("User is denied operation {:?} on {description}", permission.operation)))
    }
}
