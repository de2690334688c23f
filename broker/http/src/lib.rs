//! The JSON API under /v1, the web console, and in `rest` the REST proxy and the schema registry's port.
//!
//! The API is a Kafka client of one of the broker's listeners, with the credentials of whoever sent the
//! request, so authentication, ACLs, quotas and the audit log apply as to any client.
//!
//! `server` checks a request with `guards`, finds its `user` in `sessions`, and has `workers` run the handler
//! of its `route`. The handlers are in `routes`, and act through a `caller`. `delivery` sends the response.
#![allow(clippy::disallowed_methods, reason = "runs outside the cores, so it may block and read the clock")]

pub mod accept_header;
mod assets;
mod authentication;
mod brokers;
mod cache;
mod caller;
mod csv;
mod delivery;
mod error;
mod guards;
mod json_response;
mod openapi;
mod page;
mod params;
mod rest;
mod route;
mod routes;
mod server;
mod sessions;
mod static_files;
mod user;
mod workers;

pub use authentication::{FailedSignIn, basic_credentials};
pub use rest::{ConsumerInstances, GatewaySettings, rest_proxy, schema_registry};
pub use server::{HttpApi, Settings};
pub use user::{Refusal, Upstream};
