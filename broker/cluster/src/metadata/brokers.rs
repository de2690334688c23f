//! Broker registrations.

use std::collections::BTreeMap;

use protocol::ids::Uuid;
use protocol::messages::register_broker_record::{BrokerEndpoint, BrokerFeature};
use protocol::messages::{BrokerRegistrationChangeRecord, RegisterBrokerRecord};

use super::topics::{Partition, directory};

/// A registered broker, alive or not. It stays registered until it is explicitly unregistered.
#[derive(Clone, Debug, PartialEq)]
pub struct Broker {
    pub id: i32,
    /// The offset of the record that registered this incarnation.
    pub epoch: i64,
    pub incarnation_id: Uuid,
    pub endpoints: Vec<Endpoint>,
    /// The supported range of levels for each feature.
    pub features: BTreeMap<String, (i16, i16)>,
    pub rack: Option<String>,
    /// A fenced broker cannot lead and is hidden from clients.
    pub is_fenced: bool,
    pub is_in_controlled_shutdown: bool,
    pub log_dirs: Vec<Uuid>,
    /// Directories that get no new replicas. `None` if never reported.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
}

/// Where a listener can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub listener: String,
    pub host: String,
    pub port: u16,
    pub protocol: SecurityProtocol,
}

/// A listener's security protocol, with Kafka's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecurityProtocol {
    Plaintext = 0,
    Ssl = 1,
    SaslPlaintext = 2,
    SaslSsl = 3,
}

impl Broker {
    /// Whether the broker can lead: it is neither fenced nor in controlled shutdown.
    pub fn is_active(&self) -> bool {
        !self.is_fenced && !self.is_in_controlled_shutdown
    }

    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }

    /// Whether a replica assigned to this directory is online. Kafka: an unassigned replica is online, as is
    /// every replica of a broker that registered no directories.
    pub(crate) fn has_online_dir(&self, dir: Uuid) -> bool {
        match dir {
            directory::MIGRATING | directory::UNASSIGNED => true,
            directory::LOST => false,
            dir => self.log_dirs.is_empty() || self.log_dirs.contains(&dir),
        }
    }

    /// Whether the broker's replica of the partition is in an online directory.
    pub fn has_replica(&self, partition: &Partition) -> bool {
        partition.directory_of(self.id).is_some_and(|dir| self.has_online_dir(dir))
    }

    /// Whether any directory accepts new replicas.
    pub(crate) fn has_uncordoned_dir(&self) -> bool {
        match &self.cordoned_log_dirs {
            None => true,
            Some(cordoned) => cordoned.is_empty() || self.log_dirs.iter().any(|dir| !cordoned.contains(dir)),
        }
    }

    pub(super) fn from_record(record: &RegisterBrokerRecord) -> Option<Self> {
        let endpoints = record.end_points.iter().map(Endpoint::from_record).collect::<Option<_>>()?;
        let range =
            |it: &BrokerFeature| (it.name.clone(), (it.min_supported_version, it.max_supported_version));
        Some(Self {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            endpoints,
            features: record.features.iter().map(range).collect(),
            rack: record.rack.clone(),
            is_fenced: record.fenced,
            is_in_controlled_shutdown: record.in_controlled_shutdown,
            log_dirs: record.log_dirs.clone(),
            cordoned_log_dirs: record.cordoned_log_dirs.clone(),
        })
    }

    /// The record that recreates this registration.
    pub(crate) fn to_record(&self) -> RegisterBrokerRecord {
        let endpoint = |it: &Endpoint| BrokerEndpoint {
            name: it.listener.clone(),
            host: it.host.clone(),
            port: it.port,
            security_protocol: it.protocol.code(),
        };
        let feature = |(name, &(min, max)): (&String, &(i16, i16))| BrokerFeature {
            name: name.clone(),
            min_supported_version: min,
            max_supported_version: max,
        };
        RegisterBrokerRecord {
            broker_id: self.id,
            is_migrating_zk_broker: false,
            incarnation_id: self.incarnation_id,
            broker_epoch: self.epoch,
            end_points: self.endpoints.iter().map(endpoint).collect(),
            features: self.features.iter().map(feature).collect(),
            rack: self.rack.clone(),
            fenced: self.is_fenced,
            in_controlled_shutdown: self.is_in_controlled_shutdown,
            log_dirs: self.log_dirs.clone(),
            cordoned_log_dirs: self.cordoned_log_dirs.clone(),
        }
    }

    /// Returns false if the record is invalid.
    pub(super) fn change(&mut self, record: &BrokerRegistrationChangeRecord) -> bool {
        match record.fenced {
            0 => (),
            1 => self.is_fenced = true,
            -1 => self.is_fenced = false,
            _ => return false,
        }
        // Kafka: only a new registration ends a controlled shutdown.
        match record.in_controlled_shutdown {
            0 => (),
            1 => self.is_in_controlled_shutdown = true,
            _ => return false,
        }
        if !record.log_dirs.is_empty() {
            self.log_dirs.clone_from(&record.log_dirs);
        }
        if let Some(cordoned) = &record.cordoned_log_dirs {
            self.cordoned_log_dirs = Some(cordoned.clone());
        }
        true
    }
}

impl Endpoint {
    fn from_record(record: &BrokerEndpoint) -> Option<Self> {
        Some(Self {
            listener: record.name.clone(),
            host: record.host.clone(),
            port: record.port,
            protocol: SecurityProtocol::from_code(record.security_protocol)?,
        })
    }
}

impl SecurityProtocol {
    pub(crate) const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether the protocol uses TLS.
    pub const fn is_encrypted(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients must authenticate with SASL.
    pub const fn uses_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    pub(crate) fn from_code(code: i16) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.code() == code)
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Parses the name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}
