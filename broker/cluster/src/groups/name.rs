//! What groups and members are called.

use std::rc::Rc;

/// A group's or member's name, shared by all that mention it.
pub(super) type Name = Rc<str>;
