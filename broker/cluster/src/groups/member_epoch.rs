//! Member epochs with a special meaning in the heartbeats of consumer, share and streams groups.

/// The member is joining.
pub(super) const JOIN: i32 = 0;
/// The member is leaving permanently, or its epoch is unknown.
pub(super) const LEAVE: i32 = -1;
/// A static member is leaving temporarily.
pub(super) const LEAVE_STATIC: i32 = -2;

/// Before this version an OffsetCommit request carries a generation, not a member epoch.
pub(super) const IN_COMMITS_SINCE: i16 = 9;
