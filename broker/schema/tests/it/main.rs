//! Tests of the three formats through `Schema`.
#![allow(clippy::unwrap_used, reason = "tests")]

mod avro;
mod cancellation;
mod cases;
mod json_schema;
mod memory;
mod protobuf;
