use crate::compatibility::{Direction, Incompatibility};
use crate::error::{PayloadError, SchemaError};
use crate::source::Source;

#[derive(Debug)]
pub(crate) enum AvroSchema {}

impl AvroSchema {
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

    pub(crate) fn check_reads(&self, _writer: &Self, _: Direction) -> Vec<Incompatibility> {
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

    pub(crate) fn formatted_text(&self, _: &str) -> Option<String> {
        match *self {}
    }
}
