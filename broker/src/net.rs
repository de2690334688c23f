//! The clients' side of the network.

pub(crate) mod connection;
mod follow;
mod frames;
pub(crate) mod listener;
mod replies;
mod throttle;
