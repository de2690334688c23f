//! The broker's HTTP services: the JSON API under /v1, the web console, and the gateways, which are the REST
//! proxy and the schema registry's port.
//!
//! Each is a Kafka client of one of the broker's listeners, with the credentials of whoever sent the request,
//! so authentication, ACLs, quotas and the audit log apply as to any client.
//!
//! `server` serves the API, whose handlers are in `routes`, and [`rest`] serves a gateway's [`port`]. Both
//! check a request with [`guards`], find its [`user`] in [`sessions`], and have `workers` run its handler,
//! which acts through a `caller`. `delivery` sends the response.
#![allow(clippy::disallowed_methods, reason = "runs outside the cores, so it may block and read the clock")]

pub mod accept_header;
mod assets;
pub mod authentication;
mod brokers;
mod cache;
mod caller;
mod csv;
mod delivery;
pub mod error;
pub mod guards;
mod json_response;
mod openapi;
mod page;
mod params;
pub mod port;
mod provider;
mod renewal;
pub mod rest;
mod route;
mod routes;
mod server;
pub mod service_thread;
pub mod sessions;
mod static_files;
pub mod tls;
pub mod user;
mod workers;

pub use server::{HttpApi, Settings};
