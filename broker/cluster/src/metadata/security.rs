//! The image's ACLs, SCRAM credentials, delegation tokens and client quotas.

use std::collections::BTreeMap;

use protocol::messages::client_quota_record::EntityData;
use protocol::messages::{ClientQuotaRecord, DelegationTokenRecord, UserScramCredentialRecord};

use super::record::MetadataRecord;
use crate::access::Acls;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Security {
    pub acls: Acls,
    /// By user and mechanism.
    pub scram: BTreeMap<(String, i8), UserScramCredentialRecord>,
    /// By token id.
    pub tokens: BTreeMap<String, DelegationTokenRecord>,
    /// By entity, then by quota key.
    pub quotas: BTreeMap<QuotaEntity, BTreeMap<String, f64>>,
}

/// Pairs of entity type and name. A `None` name is the default entity.
pub type QuotaEntity = Vec<(String, Option<String>)>;

impl Security {
    /// Applies a security record. Removing something that does not exist is an error.
    pub(super) fn change(&mut self, record: &MetadataRecord) -> Result<(), String> {
        use MetadataRecord as R;
        let removed =
            |found: bool| if found { Ok(()) } else { Err(format!("nothing to remove: {record:?}")) };
        match record {
            R::AccessControlEntry(it) => {
                self.acls.insert(it.clone());
                Ok(())
            }
            R::RemoveAccessControlEntry(it) => removed(self.acls.remove(it.id)),
            R::UserScramCredential(it) => {
                self.scram.insert((it.name.clone(), it.mechanism), it.clone());
                Ok(())
            }
            R::RemoveUserScramCredential(it) => {
                removed(self.scram.remove(&(it.name.clone(), it.mechanism)).is_some())
            }
            R::DelegationToken(it) => {
                self.tokens.insert(it.token_id.clone(), it.clone());
                Ok(())
            }
            R::RemoveDelegationToken(it) => removed(self.tokens.remove(&it.token_id).is_some()),
            R::ClientQuota(it) => {
                self.change_quota(it);
                Ok(())
            }
            other => Err(format!("not a security record: {other:?}")),
        }
    }

    // Kafka: removing a quota that is not set is fine.
    fn change_quota(&mut self, record: &ClientQuotaRecord) {
        let mut entity: QuotaEntity =
            record.entity.iter().map(|it| (it.entity_type.clone(), it.entity_name.clone())).collect();
        entity.sort();
        if !record.remove {
            self.quotas.entry(entity).or_default().insert(record.key.clone(), record.value);
            return;
        }
        if let Some(limits) = self.quotas.get_mut(&entity) {
            limits.remove(&record.key);
            if limits.is_empty() {
                self.quotas.remove(&entity);
            }
        }
    }

    pub(super) fn quota_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let pair = |(kind, name): &(String, Option<String>)| EntityData {
            entity_type: kind.clone(),
            entity_name: name.clone(),
        };
        self.quotas.iter().flat_map(move |(entity, limits)| {
            limits.iter().map(move |(key, &value)| {
                let entity = entity.iter().map(pair).collect();
                MetadataRecord::ClientQuota(ClientQuotaRecord {
                    entity,
                    key: key.clone(),
                    value,
                    remove: false,
                })
            })
        })
    }

    pub(super) fn other_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let acls = self.acls.iter().cloned().map(MetadataRecord::AccessControlEntry);
        let scram = self.scram.values().cloned().map(MetadataRecord::UserScramCredential);
        acls.chain(scram).chain(self.tokens.values().cloned().map(MetadataRecord::DelegationToken))
    }
}
