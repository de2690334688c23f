//! The schema registry's operations, as methods of [`Client`](crate::Client), and a [`Codec`] that
//! converts between JSON text and the keys and values of records.

mod calls;
mod codec;
mod error;
mod references;
#[cfg(test)]
mod round_trips;

pub use calls::{Reference, RegisteredSchema, SchemaText, Version};
pub use codec::{Codec, Decoded, Decoder, Encoder, SchemaChoice};
pub use error::RegistryError;
pub use references::Gate;
