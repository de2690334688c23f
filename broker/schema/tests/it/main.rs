//! Tests of the three formats through `Schema`.
#![allow(clippy::unwrap_used, reason = "tests")]

mod avro;
mod cases;
mod protobuf;
mod random;
