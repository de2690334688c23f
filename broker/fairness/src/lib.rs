//! Shares threads and memory fairly between users and topics.
//!
//! One rule applies to both: nobody may take more than remains free. The first to want everything gets half,
//! the next a quarter, and so a share is left for a newcomer without knowing how many there will be.
//!
//! Nothing here reads a clock or starts a thread.

mod budget;
mod scheduler;

use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, Mutex, MutexGuard};

pub use budget::{Budget, Holder, Reservation};
pub use scheduler::{Load, Scheduler, Ticket};

/// Stands for the name of a user, a topic or a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(u64);

/// Who a job is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// `None` stands for all anonymous clients, which are not limited as if they were one.
    pub user: Option<Name>,
    /// A topic or a subject.
    pub resource: Name,
}

impl Name {
    pub fn of(text: &str) -> Self {
        // Keyed, so that nobody can choose a name that is charged to another.
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self(HASHER.hash_one(text))
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().expect("no holder of this lock panics")
}
