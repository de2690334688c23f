//! TLS: a connection over a connection, and the keys it needs.

mod der;
pub(crate) mod key;
pub(crate) mod pem;
pub(crate) mod settings;
pub(crate) mod sides;
pub(crate) mod stores;
mod subject;
pub(crate) mod tls;
mod trust;
pub(crate) mod web;

pub(crate) use subject::subject;
