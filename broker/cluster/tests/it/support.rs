//! Code that several test modules share.

pub(crate) mod cluster_under_test;
pub(crate) mod groups_under_test;
pub(crate) mod random;
pub(crate) mod transactions_under_test;
