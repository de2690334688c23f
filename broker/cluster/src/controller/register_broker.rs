//! BrokerRegistration: registers a broker's incarnation and assigns its epoch. The broker starts fenced.
//!
//! A cluster member's new incarnation first leaves its ISRs, and after an unclean shutdown also its ELRs; see
//! `log_reports.rs`. A single node keeps both and its leaderships: it has the only replica, and acknowledges
//! only durable data.

use std::collections::BTreeSet;

use protocol::error_code::ErrorCode;
use protocol::messages::BrokerRegistrationRequest;
use protocol::messages::RegisterBrokerRecord;
use protocol::messages::register_broker_record::{BrokerEndpoint, BrokerFeature};

use super::proposal::Proposal;
use super::{ApiError, Controller, RECORDS_MAX, STRING_BYTES_MAX, reject};
use crate::machine::Decision;
use crate::metadata::features::{Feature, KRAFT_VERSION, LOG_REPORTS, METADATA_VERSION};
use crate::metadata::topics::directory;
use crate::metadata::{Broker, MetadataRecord, SecurityProtocol};

/// The registration of a starting broker.
#[derive(Clone, Debug)]
pub struct RegisterBroker {
    pub request: BrokerRegistrationRequest,
    /// The offset of the next metadata record, which becomes the broker's epoch.
    pub epoch: i64,
    /// The registered incarnation sent a heartbeat recently. A live broker's id cannot be taken over.
    pub session_is_valid: bool,
}

impl Controller {
    /// Registers the broker of a single node.
    pub fn register_broker(
        &self,
        command: &RegisterBroker,
    ) -> Decision<MetadataRecord, Result<i64, ApiError>> {
        let request = &command.request;
        if let Err(rejected) = self.check_registration(command) {
            return reject(rejected);
        }
        let mut record = registration(request, command.epoch);
        // Kafka: a broker that amends its own registration keeps its epoch and state.
        if let Some(existing) = self.same_incarnation(request) {
            record.broker_epoch = existing.epoch;
            record.fenced = existing.is_fenced;
            record.in_controlled_shutdown = existing.is_in_controlled_shutdown;
        }
        let epoch = record.broker_epoch;
        let mut record = MetadataRecord::RegisterBroker(record);
        record.lower_to(self.image.metadata_version());
        Decision { records: vec![record], reply: Ok(epoch) }
    }

    /// Registers a broker of a cluster.
    pub(crate) fn register_member(
        &self,
        command: &RegisterBroker,
    ) -> Decision<MetadataRecord, Result<i64, ApiError>> {
        let (request, id) = (&command.request, command.request.broker_id);
        let mut decision = self.register_broker(command);
        if decision.reply.is_err() {
            return decision;
        }
        let checked = check_level(request, KRAFT_VERSION.name, self.kraft_version);
        if let Err(rejected) = checked.and_then(|()| self.check_can_validate(request)) {
            return reject(rejected);
        }
        if self.same_incarnation(request).is_some() {
            return decision;
        }
        let is_clean =
            self.image.brokers.get(&id).is_some_and(|it| it.epoch == request.previous_broker_epoch);
        let reports_logs = request.features.iter().any(|it| it.name == LOG_REPORTS.name);
        let [crashed, candidate] = [false, true].map(|it| (!is_clean && reports_logs == it).then_some(id));
        let removals = self.change_partitions(|it| {
            let is_affected = it.isr.contains(&id) || !is_clean && it.elr().contains(&id);
            is_affected.then(|| Proposal { crashed, candidate, ..Proposal::without(it, id) })
        });
        // Order: the registration is last, so that the broker repeats its request if only a prefix commits.
        decision.records.splice(0..0, removals);
        decision
    }

    /// Returns the record that adds features to a running broker's registration, and changes nothing else.
    pub fn add_broker_features(&self, broker_id: i32, features: &[Feature]) -> Option<MetadataRecord> {
        let mut broker = self.image.brokers.get(&broker_id)?.clone();
        broker.features.extend(features.iter().map(|it| (it.name.to_owned(), (it.min, it.max))));
        let mut record = MetadataRecord::RegisterBroker(broker.to_record());
        record.lower_to(self.image.metadata_version());
        Some(record)
    }

    fn same_incarnation(&self, request: &BrokerRegistrationRequest) -> Option<&Broker> {
        self.image.brokers.get(&request.broker_id).filter(|it| it.incarnation_id == request.incarnation_id)
    }

    fn check_registration(&self, command: &RegisterBroker) -> Result<(), ApiError> {
        let request = &command.request;
        if !crate::cluster_id::is_same(&request.cluster_id, &self.image.cluster_id) {
            let (ours, theirs) = (&self.image.cluster_id, &request.cluster_id);
            let message = format!("Expected cluster ID {ours}, but got cluster ID {theirs}");
            return Err(ApiError::new(ErrorCode::INCONSISTENT_CLUSTER_ID, message));
        }
        if let Some(existing) = self.image.brokers.get(&request.broker_id) {
            check_takeover(existing, command)?;
        }
        if request.is_migrating_zk_broker {
            let message = "Controller does not support registering ZK brokers.";
            return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
        }
        // Partition records give negative leader ids a meaning of their own.
        if request.broker_id < 0 {
            return invalid(format!("Broker ID {} is negative", request.broker_id));
        }
        if self.image.names_directories() {
            self.check_directories(request)?;
        }
        request.listeners.iter().try_for_each(|it| check_protocol(&it.name, it.security_protocol))?;
        let listeners = request.listeners.iter().flat_map(|it| [&it.name, &it.host]);
        check_text_length(listeners.chain(request.features.iter().map(|it| &it.name)).chain(&request.rack))?;
        self.check_features(request)
    }

    fn check_directories(&self, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
        if request.log_dirs.is_empty() {
            return invalid("No directories specified in request".to_owned());
        }
        if request.log_dirs.len() > RECORDS_MAX {
            return invalid(format!("More than {RECORDS_MAX} directories in request"));
        }
        if request.log_dirs.iter().any(|&dir| directory::is_reserved(dir)) {
            return invalid("Reserved directory ID in request".to_owned());
        }
        let mut seen = BTreeSet::new();
        if !request.log_dirs.iter().all(|dir| seen.insert(dir)) {
            return invalid("Duplicate directory ID in request".to_owned());
        }
        let others = self.image.brokers.values().filter(|broker| broker.id != request.broker_id);
        for broker in others {
            if let Some(dir) = broker.log_dirs.iter().find(|dir| seen.contains(dir)) {
                return invalid(format!("Broker {} is already registered with directory {dir}", broker.id));
            }
        }
        Ok(())
    }

    /// The broker must support every finalized feature level.
    fn check_features(&self, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
        if !request.features.iter().any(|feature| feature.name == METADATA_VERSION) {
            let message = "Request features do not contain 'metadata.version'";
            return Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, message));
        }
        let listed = request.features.iter().map(|it| &it.name);
        let mut names = self.image.features.keys().chain(listed).filter(|name| *name != KRAFT_VERSION.name);
        names.try_for_each(|name| check_level(request, name, self.image.feature(name)))
    }
}

/// Kafka: a broker supports only level 0 of a feature that it does not list.
fn check_level(request: &BrokerRegistrationRequest, name: &str, level: i16) -> Result<(), ApiError> {
    let range = request.features.iter().find(|feature| feature.name == name);
    let (min, max) = range.map_or((0, 0), |it| (it.min_supported_version, it.max_supported_version));
    if (min..=max).contains(&level) {
        return Ok(());
    }
    let message = format!(
        "Unable to register because the broker does not support finalized version {level} of {name}. The \
         broker wants a version between {min} and {max}, inclusive."
    );
    Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message))
}

pub(super) fn check_protocol(listener: &str, code: i16) -> Result<(), ApiError> {
    match SecurityProtocol::from_code(code) {
        Some(_) => Ok(()),
        None => invalid(format!("Unknown security protocol {code} of listener {listener}")),
    }
}

/// Limits the strings of a registration, so that its record can be encoded and stays small.
pub(super) fn check_text_length<'a>(texts: impl Iterator<Item = &'a String>) -> Result<(), ApiError> {
    if texts.map(|text| text.len() + 1).sum::<usize>() <= STRING_BYTES_MAX {
        return Ok(());
    }
    invalid(format!("The names in the registration are longer than {STRING_BYTES_MAX} bytes in total"))
}

fn invalid(message: String) -> Result<(), ApiError> {
    Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, message))
}

fn check_takeover(existing: &Broker, command: &RegisterBroker) -> Result<(), ApiError> {
    let is_same = existing.incarnation_id == command.request.incarnation_id;
    if is_same || !command.session_is_valid {
        return Ok(());
    }
    let message = "Another broker is registered with that broker id. If the broker was recently restarted this should \
                   self-resolve once the heartbeat manager expires the broker's session.";
    Err(ApiError::new(ErrorCode::DUPLICATE_BROKER_REGISTRATION, message))
}

fn registration(request: &BrokerRegistrationRequest, epoch: i64) -> RegisterBrokerRecord {
    let endpoints = request.listeners.iter().map(|it| BrokerEndpoint {
        name: it.name.clone(),
        host: it.host.clone(),
        port: it.port,
        security_protocol: it.security_protocol,
    });
    let features = request.features.iter().map(|it| BrokerFeature {
        name: it.name.clone(),
        min_supported_version: it.min_supported_version,
        max_supported_version: it.max_supported_version,
    });
    RegisterBrokerRecord {
        broker_id: request.broker_id,
        is_migrating_zk_broker: false,
        incarnation_id: request.incarnation_id,
        broker_epoch: epoch,
        end_points: endpoints.collect(),
        features: features.collect(),
        rack: request.rack.clone(),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: request.log_dirs.clone(),
        cordoned_log_dirs: None,
    }
}
