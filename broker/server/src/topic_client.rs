//! How a broker reads and writes topics for its own purposes, whichever broker leads their partitions.

pub(crate) mod leader;
pub(crate) mod local_log;
pub(crate) mod producer;
pub(crate) mod rounds;
