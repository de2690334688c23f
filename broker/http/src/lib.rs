//! The JSON API under /v1, the web console, and in `rest_admin` the REST proxy's administration routes.
//!
//! The API is a Kafka client of one of the broker's listeners, with the credentials of whoever sent the
//! request, so authentication, ACLs, quotas and the audit log apply as to any client.
//!
//! `server` checks a request with `guards`, finds its `user` in `sessions`, and has `workers` run the handler
//! of its `route`. The handlers are in `routes`, and act through a `caller`. `delivery` sends the response.
#![allow(clippy::disallowed_methods, reason = "runs outside the cores, so it may block and read the clock")]

use gateway::{
    authentication, cache, caller, csv, delivery, error, guards, json_response, rest, sessions, user, workers,
};

mod assets;
mod brokers;
mod openapi;
mod page;
mod params;
mod provider;
pub mod rest_admin;
mod route;
mod routes;
mod server;
mod static_files;

pub use server::{HttpApi, Settings};
