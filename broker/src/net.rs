//! Client connections: accepting them, framing requests and writing responses.

pub(crate) mod connection;
mod follow;
mod frames;
pub(crate) mod listener;
mod replies;
mod throttle;
