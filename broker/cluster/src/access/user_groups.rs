//! The groups that an identity provider lists for a user, and that ACLs name as `Group:ops`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::Principal;

#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum UserGroups {
    #[default]
    None,
    Listed(Arc<BTreeSet<Principal>>),
    /// The user may be in any group, so every group's DENY applies, and no group's ALLOW.
    Unknown,
}

#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserGroupsError {
    TooMany,
    InvalidName,
}

impl UserGroups {
    /// # Errors
    /// If a limit is exceeded. Leaving a group out instead could skip a DENY.
    pub fn from_names(names: &[impl AsRef<str>]) -> Result<Self, UserGroupsError> {
        let names = names.iter().map(AsRef::as_ref);
        if names.clone().any(|name: &str| name.is_empty() || name.len() > NAME_BYTES_MAX) {
            return Err(UserGroupsError::InvalidName);
        }
        match names.len() {
            0 => Ok(Self::None),
            1..=GROUPS_MAX => Ok(Self::Listed(Arc::new(names.map(Principal::group).collect()))),
            _ => Err(UserGroupsError::TooMany),
        }
    }

    /// The groups that the user is known to be in.
    pub fn listed(&self) -> impl Iterator<Item = &Principal> {
        let groups = match self {
            Self::Listed(groups) => Some(&**groups),
            Self::None | Self::Unknown => None,
        };
        groups.into_iter().flatten()
    }
}

impl fmt::Display for UserGroupsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany => write!(f, "there are more than {GROUPS_MAX} groups"),
            Self::InvalidName => write!(f, "a group's name is empty, or longer than {NAME_BYTES_MAX} bytes"),
        }
    }
}

impl std::error::Error for UserGroupsError {}

/// Each group adds a lookup to each authorization. Entra ID lists up to 200.
const GROUPS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 512;
