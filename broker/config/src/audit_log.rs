//! The levels of the audit log.

/// Which authorization decisions are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditLog {
    Off,
    Denied,
    All,
}

impl AuditLog {
    /// Whether a decision is logged. Kafka: filtering out a resource that the client did not request by name
    /// is not a denied attempt.
    #[inline]
    pub fn logs(self, is_allowed: bool, is_attempt: bool) -> bool {
        match self {
            Self::Off => false,
            Self::Denied => !is_allowed && is_attempt,
            Self::All => is_allowed || is_attempt,
        }
    }
}
