//! The appends of a produce request, as one batch per core.

#[derive(Default)]
pub(crate) struct Appends {}
