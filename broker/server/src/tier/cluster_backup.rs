//! The backup of a cluster's metadata. The first entry's value is a header in JSON, and the others are KRaft
//! records. Keys are empty.
//!
//! No secret is stored in clear text. Delegation tokens and password configs are omitted. SCRAM credentials
//! are encrypted or omitted too, and are in the header, where earlier versions ignore them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::iter::once;

use bytes::Bytes;
use cluster::balance::{THROTTLED_RATES, THROTTLED_REPLICAS};
use cluster::metadata::{Image, MetadataRecord, ResourceKind};
use config::{Config, groups_claims};
use protocol::messages::ConfigRecord;
use serde::{Deserialize, Serialize};
use settings::live_settings;
use tiering::backup::{Backup, BackupKey, Revision};

pub struct ClusterBackup {
    pub header: Header,
    pub image: Image,
}

/// Has the static settings whose loss would delete or expose records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Header {
    pub cluster_id: String,
    pub created_ms: i64,
    /// The defaults for topics.
    pub retention_ms: i64,
    pub retention_bytes: i64,
    pub authorization: Authorization,
    pub super_users: BTreeSet<String>,
    /// Without it, the ACLs that deny a group match nobody.
    #[serde(default)]
    pub oauth_groups_claim: String,
    /// The same setting with listener prefixes, by its full names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listener_groups_claims: BTreeMap<String, String>,
    /// They identify the branch of the metadata log. Backups of 0.2.0 have none.
    #[serde(default)]
    pub brokers: BTreeMap<i32, Registration>,
    /// Backups up to 0.4.0 have the credentials among their records instead.
    #[serde(default)]
    pub scram: ScramUsers,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ScramUsers {
    /// With the codes of their mechanisms.
    pub names: BTreeSet<(String, i8)>,
    /// The records of the credentials, as a [`Backup`] of their own. `None` without a key or without users.
    pub encrypted: Option<String>,
}

/// The encoded records that are of use to a cluster with other nodes.
#[derive(Default, Hash)]
pub(super) struct Contents {
    records: Vec<Bytes>,
    credentials: BTreeMap<(String, i8), Bytes>,
}

/// One run of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// Its offset in the metadata log.
    pub epoch: i64,
    pub incarnation_id: String,
}

/// Ordered by strictness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Authorization {
    Disabled,
    AllowWithoutAcl,
    DenyWithoutAcl,
}

impl Header {
    pub fn new(image: &Image, config: &Config, created_ms: i64) -> Self {
        let defaults = image.topic_config("", config.node_id, &config.statics);
        Self {
            cluster_id: image.cluster_id.clone(),
            created_ms,
            retention_ms: defaults.retention_ms,
            retention_bytes: defaults.retention_bytes,
            authorization: Authorization::of(config),
            super_users: super_users(config),
            oauth_groups_claim: config.oauth_groups_claim.clone(),
            listener_groups_claims: groups_claims::of_listeners(&config.values),
            brokers: registrations(image, config.node_id),
            scram: ScramUsers::default(),
        }
    }

    pub(super) fn decode(backup: &Backup) -> Result<Self, Box<dyn Error>> {
        let (_, header) = backup.entries.first().ok_or("it has no header")?;
        Ok(serde_json::from_slice(header)?)
    }

    /// Whether a node with `config` would allow requests that this cluster denied.
    pub fn is_stricter_than(&self, config: &Config) -> bool {
        let had_groups = !self.oauth_groups_claim.is_empty() || !self.listener_groups_claims.is_empty();
        let has_other_groups = had_groups
            && (self.oauth_groups_claim != config.oauth_groups_claim
                || self.listener_groups_claims != groups_claims::of_listeners(&config.values));
        self.authorization > Authorization::of(config)
            || (self.authorization != Authorization::Disabled
                && (has_other_groups || !super_users(config).is_subset(&self.super_users)))
    }
}

/// Omits the other brokers that are down, whose registrations all copies of the log share.
pub(super) fn registrations(image: &Image, node_id: i32) -> BTreeMap<i32, Registration> {
    let running = image.brokers.values().filter(|it| !it.is_fenced || it.id == node_id);
    running
        .map(|it| (it.id, Registration { epoch: it.epoch, incarnation_id: it.incarnation_id.to_string() }))
        .collect()
}

fn super_users(config: &Config) -> BTreeSet<String> {
    config.authorizer.iter().flat_map(|it| &it.super_users).map(ToString::to_string).collect()
}

impl Authorization {
    pub fn of(config: &Config) -> Self {
        match &config.authorizer {
            None => Self::Disabled,
            Some(authorizer) if authorizer.allow_everyone_if_no_acl_found => Self::AllowWithoutAcl,
            Some(_) => Self::DenyWithoutAcl,
        }
    }
}

impl ClusterBackup {
    pub fn decode(backup: &Backup) -> Result<Self, Box<dyn Error>> {
        let header = Header::decode(backup)?;
        let mut image = Image::new(&header.cluster_id);
        for (_, record) in &backup.entries[1..] {
            image.apply(&MetadataRecord::from_bytes(record)?, backup.revision.offset)?;
        }
        Ok(Self { header, image })
    }

    /// Adds the encrypted credentials to the image. Returns false if it is not their key.
    pub fn decrypt_credentials(&mut self, key: &BackupKey) -> Result<bool, Box<dyn Error>> {
        let Some(text) = &self.header.scram.encrypted else { return Ok(true) };
        let Some(bytes) = key.decrypt(text, &self.header.cluster_id) else { return Ok(false) };
        let backup = Backup::decode(bytes.into())?;
        for (_, record) in &backup.entries {
            self.image.apply(&MetadataRecord::from_bytes(record)?, backup.revision.offset)?;
        }
        Ok(true)
    }
}

impl Contents {
    pub(super) fn of(image: &Image) -> Self {
        let mut contents = Self::default();
        for record in image.records() {
            match &record {
                MetadataRecord::RegisterBroker(_)
                | MetadataRecord::RegisterController(_)
                | MetadataRecord::DelegationToken(_) => {}
                MetadataRecord::Config(config) if !is_portable(config) => {}
                MetadataRecord::UserScramCredential(it) => {
                    contents.credentials.insert((it.name.clone(), it.mechanism), record.to_bytes());
                }
                _ => contents.records.push(record.to_bytes()),
            }
        }
        contents
    }

    pub(super) fn encode(self, revision: Revision, mut header: Header, key: Option<&BackupKey>) -> Bytes {
        let encode = |values: Vec<Bytes>| {
            Backup { revision, entries: values.into_iter().map(|value| (Bytes::new(), value)).collect() }
                .encode()
        };
        let (names, credentials): (BTreeSet<_>, _) = self.credentials.into_iter().unzip();
        let key = key.filter(|_| !names.is_empty());
        let encrypted = key.map(|key| key.encrypt(&encode(credentials), &header.cluster_id));
        header.scram = ScramUsers { names, encrypted };
        let header = serde_json::to_vec(&header).expect("the header has only plain values");
        encode(once(header.into()).chain(self.records).collect())
    }
}

/// Excludes the state of reassignments, the settings of single brokers, and any that may be secret.
fn is_portable(config: &ConfigRecord) -> bool {
    let name = config.name.as_str();
    if config.resource_type != ResourceKind::Broker.code() {
        return !THROTTLED_REPLICAS.contains(&name);
    }
    config.resource_name.is_empty()
        && !THROTTLED_RATES.contains(&name)
        && live_settings::find(name).is_some_and(|setting| !setting.kind.is_sensitive())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_the_state_of_single_nodes_stay_out_of_the_bucket() {
        for (kind, resource, name, expected) in [
            (ResourceKind::Broker, "", "log.retention.ms", true),
            (ResourceKind::Broker, "", "min.insync.replicas", true),
            (ResourceKind::Broker, "1", "log.retention.ms", false),
            (ResourceKind::Broker, "", "listener.name.tls.ssl.key.password", false),
            (ResourceKind::Broker, "", "of.a.plug.in", false),
            (ResourceKind::Broker, "", "auto_balance_batch", false),
            (ResourceKind::Topic, "t", "retention.ms", true),
            (ResourceKind::Topic, "t", THROTTLED_REPLICAS[0], false),
        ] {
            let (resource_type, resource_name) = (kind.code(), resource.to_owned());
            let record = ConfigRecord { resource_type, resource_name, name: name.to_owned(), value: None };
            assert_eq!(is_portable(&record), expected, "{name}");
        }
    }
}
