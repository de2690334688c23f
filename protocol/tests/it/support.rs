//! Code that several test modules share.

pub(crate) mod codec;
pub(crate) mod mutations;
pub(crate) mod rows;
pub(crate) mod tables;
pub(crate) mod vectors;
