//! Tiered storage without a broker: object stores, the layout of a bucket, the metadata of remote segments,
//! and the rules for copying and deleting them. Only the implementations in `store/` have threads or a clock.

pub mod segment;
pub mod store;
