//! Who a connection speaks for, as Kafka's rules name them.

use std::fmt;
use std::str::FromStr;

/// `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Principal {
    /// `User`, as long as no plug-in says otherwise.
    pub kind: Box<str>,
    pub name: Box<str>,
}

const USER: &str = "User";

impl Principal {
    pub fn user(name: impl Into<Box<str>>) -> Self {
        Self { kind: USER.into(), name: name.into() }
    }

    /// Who does not say.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// `User:*`: for whom a rule is that is for all.
    pub fn is_everybody(&self) -> bool {
        &*self.kind == USER && &*self.name == "*"
    }

    /// And not what a plug-in calls otherwise.
    pub fn is_user(&self) -> bool {
        *self.kind == *USER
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

    /// Kafka: everything behind the first colon is the name.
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
    fn principals_are_read_as_they_are_written() {
        for text in ["User:alice", "User:CN=eve,O=Mill\\, Inc,C=DE", "Group:a:b", "User:"] {
            assert_eq!(text.parse::<Principal>().unwrap().to_string(), text);
        }
        for bad in ["", "alice", ":alice"] {
            assert!(bad.parse::<Principal>().is_err(), "{bad}");
        }
        assert!("User:ANONYMOUS".parse::<Principal>().unwrap().is_anonymous());
    }
}
