//! Client connections: accepting them, framing requests and writing responses.

mod affinity;
mod close_log;
pub(crate) mod connection;
pub(crate) mod controller_listener;
mod frames;
pub(crate) mod listener;
mod replies;
mod throttle;
