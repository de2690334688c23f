//! The SCRAM mechanisms (RFC 5802, RFC 7677). Both sides prove knowledge of a password without sending it.

mod client;
mod credential;
mod message;
mod server;

pub(crate) use client::Client;
pub(crate) use credential::{Credential, Hash, ITERATIONS_MIN, salt, salted_password};
pub(crate) use server::Server;

#[cfg(test)]
mod tests;
