use crate::compatibility::{Direction, Incompatibility, Policy};
use crate::error::{PayloadError, SchemaError};
use crate::source::Source;

#[derive(Debug)]
pub(crate) enum JsonSchema {}

impl JsonSchema {
    pub(crate) fn parse(_: &Source<'_>) -> Result<Self, SchemaError> {
        Err(SchemaError("unsupported schema type".to_owned()))
    }

    pub(crate) fn canonical_text(&self) -> String {
        match *self {}
    }

    pub(crate) fn normalized_text(&self) -> String {
        match *self {}
    }

    pub(crate) fn record_name(&self) -> Option<String> {
        match *self {}
    }

    pub(crate) fn check_reads(&self, _writer: &Self, _: Direction, _: Policy) -> Vec<Incompatibility> {
        match *self {}
    }

    pub(crate) fn validate(&self, _: &[u8]) -> Result<(), PayloadError> {
        match *self {}
    }

    pub(crate) fn encode(&self, _: &str, _: &mut Vec<u8>) -> Result<(), PayloadError> {
        match *self {}
    }

    pub(crate) fn decode(&self, _: &[u8]) -> Result<String, PayloadError> {
        match *self {}
    }
}
