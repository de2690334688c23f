//! Deprecated aliases for public items that were renamed. Nothing in this workspace uses them.
//!
//! The items of each module here are re-exported by the module of that name. Enums and tuple structs are
//! aliased by `pub use`, because variant imports and constructors do not work through a type alias; the
//! compiler does not warn about those.
#![allow(deprecated, unused_qualifications, clippy::use_self, reason = "forwarding code with full paths")]

pub(crate) mod fetch {
    #[deprecated(note = "use `FetchPartitionResponse`")]
    pub type FetchAnswer<'a> = crate::fetch::FetchPartitionResponse<'a>;
}

pub(crate) mod produce {
    #[deprecated(note = "use `ProducePartitionResponse`")]
    pub type ProduceAnswer<'a> = crate::produce::ProducePartitionResponse<'a>;

    #[deprecated(note = "use `RecordErrorResponse`")]
    pub type RecordErrorAnswer<'a> = crate::produce::RecordErrorResponse<'a>;
}

pub(crate) mod records {
    #[deprecated(note = "use `protocol::records::legacy`")]
    pub mod old {
        pub use crate::records::legacy::*;
    }
}

pub(crate) mod records_aborted {
    #[deprecated(note = "use `AbortedFilter`")]
    pub type Aborted = crate::records::aborted::AbortedFilter;
}

pub(crate) mod records_produced {
    #[deprecated(note = "use `BatchRejection`")]
    pub use crate::records::produced::BatchRejection as Refusal;

    #[deprecated(note = "use `RecordRejection`")]
    pub type RecordRefusal = crate::records::produced::RecordRejection;
}

impl crate::records::aborted::AbortedFilter {
    #[deprecated(note = "use `should_skip`")]
    pub fn drops(&mut self, batch: &crate::records::batch::BatchView<'_>) -> bool {
        Self::should_skip(self, batch)
    }
}
