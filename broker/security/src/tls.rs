//! TLS: an encrypted connection on top of a plain one, and its keys and certificates.

pub mod certificate;
pub(crate) mod chain;
pub mod configs;
pub mod conn;
pub mod failure;
mod host_name;
pub(crate) mod jks;
pub mod key;
mod libcrypto;
pub(crate) mod pem;
mod pkcs12;
mod pkcs8;
pub mod settings;
pub mod stores;
mod subject;
mod trust;

pub(crate) use subject::subject;

#[cfg(test)]
mod tests;
