//! Every public path, field, variant and method of version 0.1.0 still compiles. Nothing here runs.
#![allow(deprecated, unused, clippy::all, clippy::too_many_lines, reason = "only names the released items")]

macro_rules! items {
    ($($parent:ident)::+: $($name:ident)*) => { use $($parent)::+::{$($name as _),*}; };
}

macro_rules! fields {
    ($type:ty: $($name:tt)*) => { let _ = |it: $type| { $(let _ = &it.$name;)* }; };
}

macro_rules! methods {
    ($type:ty: $($name:ident)*) => { $(let _ = <$type>::$name;)* };
}

#[rustfmt::skip]
fn names() {
    items! { reactor:
        Conn CorePlan Found Handle Host Job Kind Listener Load Machine Memlock Pin Plan Shares Socket Stream
        host machine probe start
    }
    fields!(reactor::CorePlan: cpu registered_bytes shares spin);
    fields!(reactor::Found: kind cores pinned pinning kernel allowed memory open_files memlock io_uring dirs);
    methods!(reactor::Found: complaints);
    methods!(reactor::Handle: cores send);
    items!(reactor::Kind: Auto Ring Portable);
    fields!(reactor::Load: mailbox transfers transfers_waiting);
    methods!(reactor::Machine: found handle join kind);
    fields!(reactor::Memlock: soft hard exempt);
    items!(reactor::Pin: Auto On Off);
    fields!(reactor::Plan: kind cores data_dirs pin);
    methods!(reactor::Plan: new);
    fields!(reactor::Shares: append read background);
    fields!(reactor::Socket: stream peer local);
    items!(reactor::Stream: Kernel Simulated);
    items!(reactor::host: Conn Host Job Listener Load Socket Stream host set_host);
    items! { reactor::machine:
        Allowed CorePlan DirFacts Direct Found Handle Kind Machine Main Memory Pin Plan Shares WriteCache
        allowed_cpus no_thread start
    }
    fields!(reactor::machine::Allowed: cpus quota);
    methods!(reactor::machine::Allowed: cores);
    fields!(reactor::machine::DirFacts: path filesystem device direct write_cache);
    items!(reactor::machine::Direct: Yes No Untested);
    fields!(reactor::machine::Memory: total_bytes limit_bytes);
    items!(reactor::machine::WriteCache: Volatile Forced None Unknown);
    items!(reactor::probe: Obstacle RingFacts io_uring);
    items! { reactor::probe::Obstacle:
        Sysctl Seccomp Forbidden NoSystemCall NoOperations Memlock Exhausted Start Other
    }
    fields!(reactor::probe::RingFacts: cooperative single_issuer registered_memory);
}

// Generic methods cannot be named without their argument types.
