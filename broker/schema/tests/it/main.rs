//! Tests of the three formats through `Schema`.
#![allow(clippy::unwrap_used, reason = "tests")]

mod avro;
mod cases;
mod json_schema;
mod protobuf;
mod random;
