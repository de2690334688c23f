//! The thread-per-core runtime that shards run on. The only crate that uses `glommio` or `io_uring`.
//!
//! [`Host`] and [`Conn`], together with storage's `Disk` and `File`, are the broker's only interface to the
//! operating system. There are two implementations: `ring` is glommio plus a dedicated io_uring per core, and
//! `portable` is a tokio current-thread runtime per core. [`runtime::start`] runs one event loop per core on
//! either.
#![allow(clippy::disallowed_methods, reason = "this crate provides time, threads, files and sockets")]

mod affinity;
mod blocking;
pub mod budget;
pub mod buffers;
mod busy;
mod bytes_pool;
pub mod cgroup;
mod clock;
mod core_context;
mod dir_ops;
mod discards;
mod file_system;
mod file_system_sync;
pub mod fsyncs;
pub mod host;
mod limits;
pub mod log_limit;
mod mailbox;
pub mod network_card;
pub mod offload;
mod plan;
mod pool;
mod portable;
pub mod probe;
pub mod procfs;
mod ring;
pub mod runtime;
mod socket;
pub mod stalls;
mod sys;
pub mod timeout;
pub mod topology;

pub use affinity::Affinity;
pub use bytes_pool::BytesPool;
pub use host::{Conn, Host, Job, Listener, Load, Message, Pool, Socket, Stream, host, recent_ns};
pub use limits::Memlock;
pub use mimalloc::MiMalloc as Allocator;
pub use plan::Hardware;
pub use plan::Layout;
pub use ring::background_transfers_max;
pub use runtime::{CorePlan, Environment, Handle, Kind, Pin, Plan, Runtime, Shares, start};
