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

pub(crate) mod offload {
    #[deprecated(note = "use `offload_to(Pool::Worker, ..)`")]
    pub async fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        crate::offload::offload_to(crate::Pool::Worker, work).await
    }

    #[deprecated(note = "use `offload_to(Pool::Handshake, ..)`")]
    pub async fn offload_promptly<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        crate::offload::offload_to(crate::Pool::Handshake, work).await
    }

    #[deprecated(note = "use `offload_to(Pool::UrgentHandshake, ..)`")]
    pub async fn offload_urgently<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        crate::offload::offload_to(crate::Pool::UrgentHandshake, work).await
    }

    #[deprecated(note = "use `offload_to(Pool::Lookup, ..)`")]
    pub async fn offload_lookup<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        crate::offload::offload_to(crate::Pool::Lookup, work).await
    }

    #[deprecated(note = "use `offload_to(Pool::Validator, ..)`")]
    pub async fn offload_validation<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
        crate::offload::offload_to(crate::Pool::Validator, work).await
    }

    #[deprecated(note = "use `offload_to(Pool::Bulk, ..)`")]
    pub async fn offload_bulk<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
        is_urgent: bool,
    ) -> (T, u64) {
        let pool = if is_urgent { crate::Pool::UrgentBulk } else { crate::Pool::Bulk };
        crate::offload::offload_timed(pool, work).await
    }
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

/// Implements the deprecated methods of a `Host` that has its own `yield_as` and `offload_to`. The trait's
/// defaults cannot do that, because they forward in the other direction.
#[doc(hidden)]
#[macro_export]
macro_rules! forward_deprecated_host_methods {
    () => {
        $crate::forward_deprecated_host_methods! {
            breathe: Background, yield_now: Append, yield_as_read: Read;
            offload: Worker, offload_promptly: Handshake, offload_urgently: UrgentHandshake,
            offload_lookup: Lookup, offload_validation: Validator
        }
    };
    ($($yield:ident: $class:ident),*; $($offload:ident: $pool:ident),*) => {
        $(fn $yield(&self) -> ::storage::disk::LocalFuture<'static, ()> {
            self.yield_as(::storage::disk::Class::$class)
        })*

        $(fn $offload(&self, job: $crate::Job) -> ::storage::disk::LocalFuture<'static, ()> {
            let running = self.offload_to($crate::Pool::$pool, job);
            Box::pin(async move { _ = running.await })
        })*

        fn offload_bulk(&self, job: $crate::Job, is_urgent: bool) -> ::storage::disk::LocalFuture<'static, u64> {
            self.offload_to(if is_urgent { $crate::Pool::UrgentBulk } else { $crate::Pool::Bulk }, job)
        }
    };
}
