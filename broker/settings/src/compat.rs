//! Deprecated aliases for public items that were renamed. Nothing in this workspace uses them.
//!
//! The items of each module here are re-exported by the module of that name. Enums and tuple structs are
//! aliased by `pub use`, because variant imports and constructors do not work through a type alias; the
//! compiler does not warn about those.

pub(crate) mod setting {
    #[deprecated(note = "use `SupportLevel`")]
    pub use crate::setting::SupportLevel as Standing;

    #[deprecated(note = "use `Validator`")]
    pub use crate::setting::Validator as Valid;

    #[deprecated(note = "use `InvalidValue`")]
    pub use crate::setting::InvalidValue as Invalid;
}

pub(crate) mod topic_settings {
    #[deprecated(note = "use `dynamic_default`")]
    pub fn changeable_default(name: &str) -> Option<crate::setting::Setting> {
        crate::topic_settings::dynamic_default(name)
    }
}
