//! SCRAM (RFC 5802, RFC 7677): both sides show that they know a password without saying it.

mod client;
mod credential;
mod message;
mod server;

pub(crate) use client::Client;
pub(crate) use credential::{Credential, Hash, ITERATIONS_MIN, salt, salted_password};
pub(crate) use server::Server;

#[cfg(test)]
mod tests;
