//! `millstream tune`: derives a broker's per-core settings from measurements, and changes and restores the
//! kernel settings that affect its latency.
//!
//! | | Reads | Decides | Writes |
//! |--|--|--|--|
//! | Configuration | `machine`, `measurements` | `recommendation`, `layout`, `document` | `durable_file` |
//! | Kernel settings | `plan::Host` | `plan`, `undo_record` | `tuner`, `tunable` |

pub mod document;
pub mod durable_file;
mod error;
mod layout;
pub mod machine;
pub mod measurements;
pub mod plan;
pub mod recommendation;
pub(crate) mod tunable;
pub mod tuner;
mod undo_record;

pub use error::Error;
