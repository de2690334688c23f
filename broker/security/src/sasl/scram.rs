//! The SCRAM mechanisms (RFC 5802, RFC 7677). Both sides prove knowledge of a password without sending it.

mod client;
mod message;
mod server;

pub use super::scram_credential::{Credential, Hash, ITERATIONS_MIN, salt, salted_password};
pub(crate) use client::Client;
pub use client::PasswordHasher;
pub(super) use server::Server;

#[cfg(test)]
mod tests;
