//! The JSON API under /v1, the web console, and in `rest_admin` the REST proxy's administration routes.
//!
//! The API is a Kafka client of one of the broker's listeners, with the credentials of whoever sent the
//! request, so authentication, ACLs, quotas and the audit log apply as to any client.
//!
//! `server` checks a request with `guards`, finds its `user` in `sessions`, and has `workers` run the handler
//! of its `route`. The handlers are in `routes`, and act through a `caller`. `delivery` sends the response.
#![allow(clippy::disallowed_methods, reason = "runs outside the cores, so it may block and read the clock")]

pub mod accept_header;
mod assets;
pub mod authentication;
mod brokers;
pub mod cache;
pub mod caller;
pub mod csv;
pub mod delivery;
pub mod error;
pub mod guards;
pub mod json_response;
mod openapi;
mod page;
mod params;
pub mod port;
mod provider;
pub mod rest;
mod route;
mod routes;
mod server;
pub mod service_thread;
pub mod sessions;
mod static_files;
pub mod tls;
pub mod topics;
pub mod user;
pub mod workers;

pub use server::{HttpApi, Settings};
