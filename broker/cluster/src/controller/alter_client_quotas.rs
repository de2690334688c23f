//! AlterClientQuotas: sets and removes quotas of users, client ids and IP addresses.

use core::net::IpAddr;
use std::collections::BTreeMap;

use protocol::error_code::ErrorCode;
use protocol::messages::alter_client_quotas_request::OpData;
use protocol::messages::client_quota_record::EntityData;
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ClientQuotaRecord, alter_client_quotas_response,
};

use super::{ApiError, Controller, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::machine::Decision;
use crate::metadata::MetadataRecord;
use crate::metadata::security::QuotaEntity;
use crate::quota::{CONNECTION_CREATION_RATE, QuotaType};

/// A quota key and the maximum of its integer type in Kafka, or `None` if it may be fractional.
type Key = (&'static str, Option<f64>);

const USER_AND_CLIENT_KEYS: &[Key] = &[
    (QuotaType::Fetch.key(), Some(i64::MAX as f64)),
    (QuotaType::Produce.key(), Some(i64::MAX as f64)),
    (QuotaType::Request.key(), None),
    (QuotaType::ControllerMutation.key(), None),
];
const IP_KEYS: &[Key] = &[(CONNECTION_CREATION_RATE, Some(i32::MAX as f64))];

impl Controller {
    pub(crate) fn alter_client_quotas(
        &self,
        request: &AlterClientQuotasRequest,
    ) -> Decision<MetadataRecord, AlterClientQuotasResponse> {
        let mut records = Vec::new();
        let mut outcomes: BTreeMap<QuotaEntity, Option<ApiError>> = BTreeMap::new();
        for entry in &request.entries {
            // Kafka: if an entity type is repeated, the last name wins.
            let entity: BTreeMap<_, _> =
                entry.entity.iter().map(|it| (it.entity_type.clone(), it.entity_name.clone())).collect();
            let entity: QuotaEntity = entity.into_iter().collect();
            let outcome = self.quota_changes(&entity, &entry.ops);
            if let Some(rejected) = outcomes.get_mut(&entity) {
                *rejected = Some(duplicate(&entity));
                continue;
            }
            let rejected = outcome.map(|changes| records.extend(changes)).err();
            outcomes.insert(entity, rejected);
        }
        if records.len() > RECORDS_MAX {
            let rejected = || ApiError::new(ErrorCode::POLICY_VIOLATION, TOO_MANY_RECORDS);
            outcomes.values_mut().for_each(|it| *it = Some(rejected()));
            records.clear();
        }
        if request.validate_only {
            records.clear();
        }
        let entries = outcomes.into_iter().map(|(entity, rejected)| result(entity, rejected)).collect();
        Decision { records, reply: AlterClientQuotasResponse { entries, ..Default::default() } }
    }

    fn quota_changes(&self, entity: &QuotaEntity, ops: &[OpData]) -> Result<Vec<MetadataRecord>, ApiError> {
        let keys = keys_of(entity)?;
        let current = self.image.security.quotas.get(entity);
        let mut changes = BTreeMap::new();
        for op in ops {
            if changes.insert(op.key.as_str(), op).is_some() {
                return Err(duplicate(entity));
            }
        }
        let record = |op: &OpData| {
            let pair = |(kind, name): &(String, Option<String>)| EntityData {
                entity_type: kind.clone(),
                entity_name: name.clone(),
            };
            let entity = entity.iter().map(pair).collect();
            let value = if op.remove { 0.0 } else { op.value };
            MetadataRecord::ClientQuota(ClientQuotaRecord {
                entity,
                key: op.key.clone(),
                value,
                remove: op.remove,
            })
        };
        let mut records = Vec::new();
        for op in changes.into_values() {
            let value = current.and_then(|limits| limits.get(&op.key));
            if op.remove {
                records.extend(value.map(|_| record(op)));
                continue;
            }
            check_value(keys, &op.key, op.value)?;
            if value != Some(&op.value) {
                records.push(record(op));
            }
        }
        Ok(records)
    }
}

/// Validates the entity and returns the quota keys that apply to it.
fn keys_of(entity: &QuotaEntity) -> Result<&'static [Key], ApiError> {
    if entity.is_empty() {
        return Err(invalid("Invalid empty client quota entity"));
    }
    for (kind, name) in entity {
        if !matches!(kind.as_str(), "user" | "client-id" | "ip") {
            return Err(invalid(format!("Unhandled client quota entity type: {kind}")));
        }
        if name.as_deref() == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
    }
    match entity.iter().find(|(kind, _)| kind == "ip") {
        None => Ok(USER_AND_CLIENT_KEYS),
        Some(_) if entity.len() > 1 => Err(invalid("Invalid empty client quota entity")),
        // Kafka also accepts a host name that it can currently resolve.
        Some((_, Some(address))) if address.parse::<IpAddr>().is_err() => {
            Err(invalid(format!("{address} is not a valid IP or resolvable host.")))
        }
        Some(_) => Ok(IP_KEYS),
    }
}

fn check_value(keys: &[Key], key: &str, value: f64) -> Result<(), ApiError> {
    /// Kafka treats a value this close to an integer as an integer.
    const EPSILON: f64 = 1e-6;
    let Some((_, max)) = keys.iter().find(|(name, _)| *name == key) else {
        return Err(invalid(format!("Invalid configuration key {key}")));
    };
    if value <= 0.0 {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }
    let Some(max) = max else { return Ok(()) };
    if value > *max {
        let kind = if *max > f64::from(i32::MAX) { "a LONG" } else { "an INT" };
        return Err(invalid(format!("Proposed value for {key} is too large for {kind}.")));
    }
    if (value % 1.0).abs() > EPSILON {
        return Err(invalid(format!("{key} cannot be a fractional value.")));
    }
    Ok(())
}

fn duplicate(entity: &QuotaEntity) -> ApiError {
    let pairs: Vec<String> =
        entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null"))).collect();
    invalid(format!("Ignoring duplicate entity ClientQuotaEntity(entries={{{}}})", pairs.join(", ")))
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

fn result(entity: QuotaEntity, rejected: Option<ApiError>) -> alter_client_quotas_response::EntryData {
    let (code, message) =
        rejected.map_or((ErrorCode::NONE, None), |rejected| (rejected.code, rejected.message));
    let pair =
        |(entity_type, entity_name)| alter_client_quotas_response::EntityData { entity_type, entity_name };
    alter_client_quotas_response::EntryData {
        error_code: code.0,
        error_message: message,
        entity: entity.into_iter().map(pair).collect(),
    }
}
