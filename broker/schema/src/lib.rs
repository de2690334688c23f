//! Avro, Protobuf and JSON Schema, as a schema registry and its clients need them: parsing, printing,
//! compatibility, and the validation and conversion of payloads.
//!
//! Nothing here does I/O, so a reference is resolved only among the given [`Dependency`] texts. All input is
//! untrusted, and [`limits`] bounds the work and the recursion that it can cause.

mod avro;
mod compatibility;
mod error;
pub mod framing;
mod json_schema;
mod json_text;
pub mod limits;
mod parsed;
mod protobuf;
mod source;

pub use compatibility::{Direction, Incompatibility, Policy};
pub use error::{PayloadError, SchemaError};
pub use parsed::Schema;
pub use source::{Dependency, Format, Origin, Source};
