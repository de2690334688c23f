//! Membership of a consumer group, with the classic protocol and eager rebalances. Such a member shares
//! partitions with the consumers of any client and broker version, and the coordinator also admits it to
//! groups that use the `consumer` protocol.
//!
//! [`Member`] makes the decisions, without I/O or a clock. [`GroupSession`] drives it on a blocking client.

mod assignor;
mod member;
mod session;

pub use member::{Member, MemberSettings, Request, is_fenced};
pub use session::{Assignment, GroupSession};
