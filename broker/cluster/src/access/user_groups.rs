//! The groups that an identity provider lists for a user, and that ACLs name as `Group:ops`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::Principal;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum UserGroups {
    #[default]
    None,
    Listed(Arc<ListedGroups>),
    /// The user may be in any group, so every group's DENY applies, and no group's ALLOW.
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ListedGroups {
    whole: BTreeSet<Principal>,
    parts: BTreeSet<Principal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserGroupsError {
    TooMany,
    TooManyParts,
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
            1..=GROUPS_MAX => Ok(Self::Listed(Arc::new(ListedGroups::new(names)?))),
            _ => Err(UserGroupsError::TooMany),
        }
    }

    /// The groups that the user is known to be in.
    pub fn listed(&self) -> impl Iterator<Item = &Principal> {
        self.as_listed().into_iter().flat_map(|groups| &groups.whole)
    }

    /// The comma-separated parts of the listed names. `a,b` may be two groups that the provider has joined,
    /// or one LDAP name, so a part's DENY applies and its ALLOW does not.
    pub fn parts(&self) -> impl Iterator<Item = &Principal> {
        self.as_listed().into_iter().flat_map(|groups| &groups.parts)
    }

    fn as_listed(&self) -> Option<&ListedGroups> {
        match self {
            Self::Listed(groups) => Some(groups),
            Self::None | Self::Unknown => None,
        }
    }
}

impl ListedGroups {
    fn new<'a>(names: impl Iterator<Item = &'a str>) -> Result<Self, UserGroupsError> {
        let whole: BTreeSet<Principal> = names.map(Principal::group).collect();
        let mut parts: BTreeSet<&str> = BTreeSet::new();
        for Principal { name, .. } in &whole {
            if name.contains(',') {
                parts.extend(name.split(',').map(str::trim));
            }
            // A list that was turned into a string, as in `[a, b]` or `["a"]`.
            if let Some(list) = name.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
                parts.extend(list.split(',').map(|it| it.trim().trim_matches(['"', '\''])));
            }
            if parts.len() > PARTS_MAX {
                return Err(UserGroupsError::TooManyParts);
            }
        }
        let parts = parts.into_iter().map(Principal::group).collect();
        Ok(Self { whole, parts })
    }
}

impl fmt::Display for UserGroupsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany => write!(f, "there are more than {GROUPS_MAX} groups"),
            Self::TooManyParts => write!(f, "their names have more than {PARTS_MAX} comma-separated parts"),
            Self::InvalidName => write!(f, "a group's name is empty, or longer than {NAME_BYTES_MAX} bytes"),
        }
    }
}

impl std::error::Error for UserGroupsError {}

/// Each group adds a lookup to each authorization. Entra ID lists up to 200.
const GROUPS_MAX: usize = 256;
/// So does each distinct part. LDAP names share most of theirs.
const PARTS_MAX: usize = 8 * GROUPS_MAX;
const NAME_BYTES_MAX: usize = 512;
