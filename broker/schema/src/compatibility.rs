//! The parameters and the findings of a compatibility check.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The new schema reads what was written with the old one.
    Backward,
    Forward,
}

impl Direction {
    /// What descriptions call the reader's schema and the writer's.
    pub(crate) fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::Backward => ("new", "old"),
            Self::Forward => ("old", "new"),
        }
    }
}

/// Whether a JSON Schema may freely gain and lose optional properties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    #[default]
    Strict,
    Lenient,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// For example `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    pub description: String,
}
