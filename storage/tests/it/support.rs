//! Code that several test modules share.

pub(crate) mod cleaning;
pub(crate) mod leftovers;
pub(crate) mod world;
