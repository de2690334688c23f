//! The types of the broker settings whose value is one of a few words.

/// When a record counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once it is on stable storage.
    Synced,
    /// Once the device has accepted it. A power loss may still lose it.
    Written,
}

/// group.consumer.migration.policy
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    Disabled,
    Upgrade,
    Downgrade,
    Bidirectional,
}

impl MigrationPolicy {
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}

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
    pub fn logs(self, is_allowed: bool, is_attempt: bool) -> bool {
        match self {
            Self::Off => false,
            Self::Denied => !is_allowed && is_attempt,
            Self::All => is_allowed || is_attempt,
        }
    }
}

/// When a core starts its next group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitPolicy {
    Auto,
    Serial,
    Overlapped,
    Spaced,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_denied_attempts_are_logged() {
        assert!(AuditLog::Denied.logs(false, true) && !AuditLog::Denied.logs(false, false));
        assert!(!AuditLog::Denied.logs(true, true) && AuditLog::All.logs(true, false));
        assert!(!AuditLog::Off.logs(false, true) && !AuditLog::All.logs(false, false));
    }
}
