//! The input of a parser.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl Format {
    /// The registry's `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    pub format: Format,
    pub text: &'a str,
    /// The direct and indirect references, each after those that it refers to.
    pub dependencies: &'a [Dependency<'a>],
    pub origin: Origin,
}

/// A referenced schema.
#[derive(Clone, Copy, Debug)]
pub struct Dependency<'a> {
    /// The Avro type name, import path or `$ref` URI.
    pub name: &'a str,
    pub text: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    New,
    /// Another registry may have accepted it, so only what makes it unusable is an error.
    Stored,
    /// It comes from a request: as [`Self::Stored`], but within the memory limits of a new one.
    Lenient,
}
