//! Passwords and keys, which are hidden from debug output.

/// A value that must not appear in any message.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub Option<String>);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "[hidden]" } else { "none" })
    }
}
