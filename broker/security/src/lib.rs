//! TLS, SASL authentication and their settings, for both servers and clients.
//!
//! Settings use Kafka's names and formats: `ssl.*` and `sasl.*` properties, JAAS entries, and the Java system
//! properties in `KAFKA_OPTS`. Authorization is in `cluster::access`.

pub mod client_properties;
pub mod client_settings;
pub mod jaas;
pub mod java_options;
pub mod parsers;
pub mod sasl;
mod secret;
pub mod tls;
pub mod web;

// The configuration and the harness read their files with these too.
pub use json::{properties, text};
pub use secret::Secret;
