//! Client connections: accepting them, framing requests and writing responses.

mod admission;
mod affinity;
mod close_log;
pub(crate) mod connection;
pub(crate) mod controller_listener;
mod frames;
mod large_write;
pub(crate) mod listener;
mod phases;
mod recording;
mod replies;
mod standing;
mod throttle;
