//! Deprecated aliases for public items that were renamed. Nothing in this workspace uses them.
//!
//! The items of each module here are re-exported by the module of that name. Enums and tuple structs are
//! aliased by `pub use`, because variant imports and constructors do not work through a type alias; the
//! compiler does not warn about those.
#![allow(deprecated, unused_qualifications, clippy::use_self, reason = "forwarding code with full paths")]

pub(crate) mod root {
    #[deprecated(note = "use `reactor::runtime`")]
    pub mod machine {
        pub use crate::runtime::*;

        #[deprecated(note = "use `AllowedCpus`")]
        pub type Allowed = crate::runtime::AllowedCpus;

        #[deprecated(note = "use `DirInfo`")]
        pub type DirFacts = crate::runtime::DirInfo;

        #[deprecated(note = "use `DirectIo`")]
        pub use crate::runtime::DirectIo as Direct;

        #[deprecated(note = "use `Environment`")]
        pub type Found = crate::runtime::Environment;

        #[deprecated(note = "use `Runtime`")]
        pub type Machine = crate::runtime::Runtime;

        #[deprecated(note = "use `thread_spawn_error`")]
        pub fn no_thread(error: std::io::Error) -> std::io::Error {
            crate::runtime::thread_spawn_error(error)
        }
    }

    #[deprecated(note = "use `Environment`")]
    pub type Found = crate::Environment;

    #[deprecated(note = "use `Runtime`")]
    pub type Machine = crate::Runtime;
}

pub(crate) mod probe {
    #[deprecated(note = "use `ProbeError`")]
    pub use crate::probe::ProbeError as Obstacle;

    #[deprecated(note = "use `RingFeatures`")]
    pub type RingFacts = crate::probe::RingFeatures;
}

impl crate::Environment {
    #[deprecated(note = "use `warnings`")]
    pub fn complaints(&self) -> Vec<String> {
        Self::warnings(self)
    }
}

impl crate::Runtime {
    #[deprecated(note = "use `environment`")]
    pub fn found(&self) -> &crate::Environment {
        Self::environment(self)
    }
}
