//! Kafka's principal: the authenticated identity of a connection.

use std::fmt;
use std::str::FromStr;

/// `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Principal {
    /// A connection's is always `User`, unless a plug-in defines another type.
    pub kind: Box<str>,
    pub name: Box<str>,
}

const USER: &str = "User";
const GROUP: &str = "Group";

impl Principal {
    pub fn user(name: impl Into<Box<str>>) -> Self {
        Self { kind: USER.into(), name: name.into() }
    }

    pub(super) fn group(name: &str) -> Self {
        Self { kind: GROUP.into(), name: name.into() }
    }

    /// The principal of an unauthenticated connection.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Whether this is `User:*`, which matches every principal in an ACL.
    pub(crate) fn is_wildcard(&self) -> bool {
        &*self.kind == USER && &*self.name == "*"
    }

    /// Whether the type is `User` rather than one defined by a plug-in.
    pub(crate) fn is_user(&self) -> bool {
        *self.kind == *USER
    }

    pub fn is_group(&self) -> bool {
        *self.kind == *GROUP
    }

    pub fn is_anonymous(&self) -> bool {
        *self == Self::anonymous()
    }
}

impl Default for Principal {
    fn default() -> Self {
        Self::anonymous()
    }
}

impl FromStr for Principal {
    type Err = String;

    /// Kafka: everything after the first colon is the name.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some((kind, name)) if !kind.is_empty() => Ok(Self { kind: kind.into(), name: name.into() }),
            _ => Err(format!("`{text}` is not KIND:NAME, such as User:alice")),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_round_trip() {
        for text in ["User:alice", "User:CN=eve,O=Mill\\, Inc,C=DE", "Group:a:b", "User:"] {
            assert_eq!(text.parse::<Principal>().unwrap().to_string(), text);
        }
        for bad in ["", "alice", ":alice"] {
            assert!(bad.parse::<Principal>().is_err(), "{bad}");
        }
        assert!("User:ANONYMOUS".parse::<Principal>().unwrap().is_anonymous());
    }
}
