//! The string type of group ids and member ids.

use std::rc::Rc;

/// A reference-counted group id or member id.
pub(super) type Name = Rc<str>;
