//! TLS: an encrypted connection on top of a plain one, and its keys and certificates.

pub(crate) mod certificate;
pub(crate) mod chain;
pub(crate) mod configs;
pub(crate) mod failure;
mod host_name;
pub(crate) mod jks;
pub(crate) mod key;
mod libcrypto;
pub(crate) mod pem;
mod pkcs12;
mod pkcs8;
pub(crate) mod settings;
pub(crate) mod stores;
mod subject;
pub(crate) mod tls;
mod trust;
pub(crate) mod web;

pub(crate) use subject::subject;

#[cfg(test)]
mod tests;
