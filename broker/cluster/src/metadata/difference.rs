//! The difference between two images as records, for a node that fell so far behind that it received a
//! snapshot.

use std::collections::BTreeSet;

use protocol::messages::{
    ClientQuotaRecord, ConfigRecord, RemoveAccessControlEntryRecord, RemoveDelegationTokenRecord,
    RemoveTopicRecord, RemoveUserScramCredentialRecord, UnregisterBrokerRecord, UnregisterControllerRecord,
};

use super::{Image, MetadataRecord, Topic, features};

impl Image {
    /// The records that turn this image into `to`, except for the offset. Applying them never fails.
    pub fn changes_to(&self, to: &Self) -> Vec<MetadataRecord> {
        let mut changes = self.feature_changes(to);
        changes.extend(self.removals(to));
        changes.extend(self.topic_changes(to));
        // Order: a broker serves requests after each topic removal, and must not do so with only some of the
        // ACLs changed.
        changes.extend(self.security_removals(to));
        let rest = to.records().filter(|record| match record {
            MetadataRecord::FeatureLevel(_) | MetadataRecord::Topic(_) | MetadataRecord::Partition(_) => {
                false
            }
            MetadataRecord::ProducerIds(it) => it.next_producer_id > self.next_producer_id,
            MetadataRecord::RegisterBroker(it) => {
                self.brokers.get(&it.broker_id) != to.brokers.get(&it.broker_id)
            }
            _ => true,
        });
        changes.extend(rest);
        changes
    }

    fn feature_changes(&self, to: &Self) -> Vec<MetadataRecord> {
        let names: BTreeSet<&String> = self.features.keys().chain(to.features.keys()).collect();
        let changed = names.into_iter().filter(|name| self.feature(name) != to.feature(name));
        changed.map(|name| features::level_record(name, to.feature(name))).collect()
    }

    fn removals(&self, to: &Self) -> Vec<MetadataRecord> {
        use MetadataRecord as R;
        let mut removed = Vec::new();
        for broker in self.brokers.values().filter(|it| !to.brokers.contains_key(&it.id)) {
            let (broker_id, broker_epoch) = (broker.id, broker.epoch);
            removed.push(R::UnregisterBroker(UnregisterBrokerRecord { broker_id, broker_epoch }));
        }
        for &controller_id in self.controllers.keys().filter(|id| !to.controllers.contains_key(id)) {
            removed.push(R::UnregisterController(UnregisterControllerRecord { controller_id }));
        }
        for (kind, resource, set) in self.configs.iter() {
            let kept = to.configs.of(kind, resource);
            for (name, _) in set.iter().filter(|(name, _)| kept.is_none_or(|kept| kept.get(name).is_none())) {
                removed.push(R::Config(ConfigRecord {
                    resource_type: kind.code(),
                    resource_name: resource.to_owned(),
                    name: name.to_owned(),
                    value: None,
                }));
            }
        }
        removed
    }

    fn security_removals(&self, to: &Self) -> Vec<MetadataRecord> {
        use MetadataRecord as R;
        let (from, to) = (&self.security, &to.security);
        let acls = from.acls.iter().map(|acl| acl.id).filter(|id| to.acls.get(*id).is_none());
        let mut removed: Vec<_> =
            acls.map(|id| R::RemoveAccessControlEntry(RemoveAccessControlEntryRecord { id })).collect();
        for (name, mechanism) in from.scram.keys().filter(|key| !to.scram.contains_key(key)) {
            let (name, mechanism) = (name.clone(), *mechanism);
            removed.push(R::RemoveUserScramCredential(RemoveUserScramCredentialRecord { name, mechanism }));
        }
        for token_id in from.tokens.keys().filter(|id| !to.tokens.contains_key(*id)) {
            removed
                .push(R::RemoveDelegationToken(RemoveDelegationTokenRecord { token_id: token_id.clone() }));
        }
        // Removing a quota that is set again right afterwards is harmless.
        removed.extend(from.quota_records().filter_map(|record| match record {
            R::ClientQuota(quota) => Some(R::ClientQuota(ClientQuotaRecord { remove: true, ..quota })),
            _ => None,
        }));
        removed
    }

    fn topic_changes(&self, to: &Self) -> Vec<MetadataRecord> {
        let removed = self.topics.iter().filter(|topic| to.topics.by_id(topic.id).is_none());
        let removal = |topic: &Topic| MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: topic.id });
        let mut changes: Vec<_> = removed.map(removal).collect();
        for topic in to.topics.iter() {
            match self.topics.by_id(topic.id) {
                None => changes.extend(topic.records()),
                Some(before) => {
                    let changed =
                        topic.partitions().iter().filter(|it| before.partition(it.index) != Some(it));
                    changes.extend(changed.map(|it| MetadataRecord::Partition(it.to_record(topic.id))));
                }
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;
    use protocol::messages::client_quota_record::EntityData;
    use protocol::messages::{
        AccessControlEntryRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, TopicRecord,
    };

    use super::*;

    fn image(records: &[MetadataRecord]) -> Image {
        let mut image = Image::new("cluster");
        for (at, record) in records.iter().enumerate() {
            image.apply(record, at as i64).unwrap();
        }
        image
    }

    fn topic(id: u8, name: &str, leaders: &[i32]) -> Vec<MetadataRecord> {
        let topic_id = Uuid([id; 16]);
        let partition = |(index, leader): (usize, &i32)| {
            MetadataRecord::Partition(PartitionRecord {
                partition_id: index as i32,
                topic_id,
                replicas: vec![1, 2],
                isr: vec![*leader],
                leader: *leader,
                directories: vec![Uuid([7; 16]); 2],
                ..PartitionRecord::default()
            })
        };
        let mut records = vec![MetadataRecord::Topic(TopicRecord { name: name.to_owned(), topic_id })];
        records.extend(leaders.iter().enumerate().map(partition));
        records
    }

    fn setting(resource_type: i8, resource: &str, value: &str) -> MetadataRecord {
        MetadataRecord::Config(ConfigRecord {
            resource_type,
            resource_name: resource.to_owned(),
            name: "retention.ms".to_owned(),
            value: Some(value.to_owned()),
        })
    }

    fn broker(broker_id: i32, broker_epoch: i64) -> MetadataRecord {
        MetadataRecord::RegisterBroker(RegisterBrokerRecord { broker_id, broker_epoch, ..Default::default() })
    }

    fn quota(user: &str, value: f64) -> MetadataRecord {
        let entity = vec![EntityData { entity_type: "user".to_owned(), entity_name: Some(user.to_owned()) }];
        let key = "producer_byte_rate".to_owned();
        MetadataRecord::ClientQuota(ClientQuotaRecord { entity, key, value, remove: false })
    }

    fn acl(id: u8) -> MetadataRecord {
        let id = Uuid([id; 16]);
        MetadataRecord::AccessControlEntry(AccessControlEntryRecord { id, ..Default::default() })
    }

    #[test]
    fn acls_change_only_after_the_last_topic_is_removed() {
        let from = image(&[topic(1, "goes", &[1]), vec![acl(1)]].concat());
        let changes = from.changes_to(&image(&[acl(2)]));
        use MetadataRecord as R;
        let is_in_order = matches!(
            changes[..],
            [R::RemoveTopic(_), R::RemoveAccessControlEntry(_), R::AccessControlEntry(_), ..]
        );
        assert!(is_in_order, "{changes:?}");
    }

    #[test]
    fn one_image_becomes_any_other() {
        let level = |level| features::level_record("group.version", level);
        let ids = |next_producer_id| {
            MetadataRecord::ProducerIds(ProducerIdsRecord { next_producer_id, ..Default::default() })
        };
        let mut early =
            vec![broker(1, 5), broker(3, 9), level(1), quota("ann", 1.0), quota("bob", 2.0), acl(1)];
        early.extend(topic(1, "stays", &[1, 1]));
        early.extend(topic(2, "made-again", &[1]));
        early.extend(topic(3, "goes", &[1]));
        early.extend([
            setting(2, "stays", "1"),
            setting(2, "made-again", "2"),
            setting(4, "", "3"),
            ids(1000),
        ]);
        let mut late = vec![broker(1, 77), broker(2, 78), quota("bob", 3.0), acl(2), acl(1)];
        late.extend(topic(1, "stays", &[2, 1, 1]));
        late.extend(topic(4, "made-again", &[2]));
        late.extend([setting(2, "made-again", "2"), setting(2, "stays", "9"), ids(4000)]);
        let images = [image(&[]), image(&early), image(&late)];
        for from in &images {
            for to in images.iter().filter(|to| to.next_producer_id >= from.next_producer_id) {
                let mut updated = from.clone();
                for record in from.changes_to(to) {
                    updated.apply(&record, to.offset).unwrap();
                }
                updated.offset = to.offset;
                assert_eq!(&updated, to);
            }
        }
    }
}
