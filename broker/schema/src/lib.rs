//! Avro, Protobuf and JSON Schema, as a schema registry and its clients need them: parsing, printing,
//! compatibility, and the validation and conversion of payloads.
//!
//! Nothing here does I/O, so a reference is resolved only among the given [`Dependency`] texts. All input is
//! untrusted, so [`limits`] bounds the memory and the recursion that it can cause, and a [`Cancellation`] the
//! time.

mod avro;
mod cancellation;
mod compatibility;
mod error;
pub mod framing;
mod json_schema;
pub mod json_text;
pub mod limits;
mod navigator;
mod notation;
mod parsed;
mod protobuf;
mod source;

pub use cancellation::{Cancellation, Cancelled};
pub use compatibility::{Direction, Incompatibility, Policy};
pub use error::{PayloadError, SchemaError};
pub use navigator::Navigator;
pub use notation::{Ambiguity, Notation};
pub use parsed::Schema;
pub use source::{Dependency, Format, Origin, Source};
