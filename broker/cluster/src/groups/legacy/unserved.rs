//! Share and streams groups that Apache Kafka wrote to the log. They are not served, but their names stay
//! taken: Kafka cannot load a partition in which one name has records of two kinds of group.

use std::collections::BTreeMap;

use protocol::primitives::Reader;

use crate::groups::name::Name;

/// The group type by name, as in ListGroups.
#[derive(Debug, Default)]
pub(super) struct UnservedGroups(BTreeMap<Name, &'static str>);

pub(super) const SHARE: &str = "share";
pub(super) const STREAMS: &str = "streams";

/// Record types whose tombstone deletes the group.
const SHARE_GROUP_METADATA: i16 = 11;
const STREAMS_GROUP_METADATA: i16 = 17;

impl UnservedGroups {
    /// Applies the key of a record that is not a [`GroupRecord`](crate::groups::GroupRecord). Returns the
    /// name of its group.
    pub(super) fn apply(&mut self, key: &[u8], is_tombstone: bool) -> Option<String> {
        let mut reader = Reader::new(key);
        let record_type = reader.i16().ok()?;
        let group_type = match record_type {
            9..=15 => SHARE,
            17..=23 => STREAMS,
            _ => return None,
        };
        // The keys of all these types begin with the group id.
        let group_id = reader.string(false).ok()?;
        if !is_tombstone {
            self.0.insert(group_id.as_str().into(), group_type);
        } else if matches!(record_type, SHARE_GROUP_METADATA | STREAMS_GROUP_METADATA) {
            self.release(&group_id);
        }
        Some(group_id)
    }

    pub(super) fn release(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn type_of(&self, name: &str) -> Option<&'static str> {
        self.0.get(name).copied()
    }

    pub(super) fn types(&self) -> impl Iterator<Item = &'static str> {
        self.0.values().copied()
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (name, group_type) = self.0.first_key_value()?;
        Some(format!(
            "share groups and streams groups are not served, and this partition holds {} of them, such as the \
             {group_type} group {name:?}; their records are kept, and they work when Apache Kafka leads it",
            self.0.len()
        ))
    }
}
