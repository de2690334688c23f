//! The gateways, which are the REST proxy and the schema registry's port, and what the console's API shares
//! with them. Each is a Kafka client of one of the broker's listeners, with the credentials of the caller.
//!
//! A [`port`] serves connections on a [`service_thread`]. [`rest`] checks a request with [`guards`], finds
//! its [`user`] in [`sessions`], and has [`workers`] run its handler, which acts through a [`caller`].
//! [`delivery`] sends the response.
//!
//! This crate is optimized, and its users are not. Generic and `async` functions are compiled where they are
//! used, so a request's path must enter this crate through neither.
#![allow(clippy::disallowed_methods, reason = "runs outside the cores, so it may block and read the clock")]

pub mod accept_header;
pub mod authentication;
pub mod cache;
pub mod caller;
pub mod csv;
pub mod delivery;
pub mod error;
pub mod guards;
pub mod json_response;
pub mod port;
pub mod rest;
pub mod service_thread;
pub mod sessions;
pub mod tls;
pub mod topics;
pub mod user;
pub mod workers;
