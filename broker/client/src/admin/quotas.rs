//! Describes and alters the quotas of users, client IDs and IP addresses.

use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
};

use super::Target;
use crate::Client;
use crate::error::ClientError;

pub const USERS: &str = "user";
pub const CLIENTS: &str = "client-id";
pub const IPS: &str = "ip";

/// A quota entity: pairs of entity type and name. A name of `None` means the default entity.
pub type Entity = Vec<(String, Option<String>)>;

#[derive(Clone, Debug, PartialEq)]
pub struct Quota {
    pub entity: Entity,
    pub name: String,
    pub value: f64,
}

/// The DescribeClientQuotas match types for an exact name and for the default entity.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;

impl Client {
    /// Returns the quotas of all entities that contain every component of `entity`.
    pub fn quotas(&mut self, entity: &Entity) -> Result<Vec<Quota>, ClientError> {
        let component = |(kind, name): &(String, Option<String>)| ComponentData {
            entity_type: kind.clone(),
            match_type: if name.is_some() { EXACT } else { DEFAULT },
            r#match: name.clone(),
        };
        let components = entity.iter().map(component).collect();
        let request = DescribeClientQuotasRequest { components, strict: false };
        let response = self.retry(|client| {
            let response: DescribeClientQuotasResponse = client.request(Target::Any, &request, i16::MAX)?;
            let what = || "cannot read quotas".to_owned();
            ClientError::check(response.error_code, response.error_message.as_deref(), what)?;
            Ok(response)
        })?;
        let mut quotas = Vec::new();
        for entry in response.entries.unwrap_or_default() {
            // Sort the user before the client ID, which is the customary order.
            let mut entity: Entity =
                entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name)).collect();
            entity.sort_by(|a, b| b.0.cmp(&a.0));
            let quota = |name, value| Quota { entity: entity.clone(), name, value };
            quotas.extend(entry.values.into_iter().map(|it| quota(it.key, it.value)));
        }
        quotas.sort_by(|a, b| (&a.entity, &a.name).cmp(&(&b.entity, &b.name)));
        Ok(quotas)
    }

    /// A quota without a value is removed.
    pub fn alter_quotas(
        &mut self,
        entity: &Entity,
        changes: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let part = |(kind, name): &(String, Option<String>)| EntityData {
            entity_type: kind.clone(),
            entity_name: name.clone(),
        };
        let op = |(name, value): &(String, Option<f64>)| OpData {
            key: name.clone(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        };
        let entry =
            EntryData { entity: entity.iter().map(part).collect(), ops: changes.iter().map(op).collect() };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only };
        self.retry(|client| {
            let response: AlterClientQuotasResponse = client.request(Target::Any, &request, i16::MAX)?;
            for entry in &response.entries {
                let what = || "cannot change quotas".to_owned();
                ClientError::check(entry.error_code, entry.error_message.as_deref(), what)?;
            }
            Ok(())
        })
    }
}
