//! Lists and changes the settings of a topic.

use client::admin::{Alteration, Operation, Resource, ResourceKind, Setting};
use settings::units::to_plain_value;

use super::model::{ChangeSettings, ChangedSettings, ListSettings, TopicSetting};
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::Page;

pub(super) fn list(caller: &mut Caller<'_>, params: ListSettings) -> Result<Page<TopicSetting>, ApiError> {
    let resource = resource(caller, &params.topic)?;
    let mut settings: Vec<Setting> = caller.client.describe_configs(&resource, &[])?;
    settings.retain(|setting| params.paging.matches(&setting.name));
    params.paging.sort(
        &mut settings,
        &[("name", |a, b| a.name.cmp(&b.name)), ("source", |a, b| a.source_name().cmp(b.source_name()))],
    )?;
    Ok(params.paging.page(settings)?.map(|setting| TopicSetting {
        source: setting.source_name(),
        is_default: setting.is_default(),
        is_sensitive: setting.is_sensitive,
        name: setting.name,
        value: setting.value,
    }))
}

pub(super) fn change(caller: &mut Caller<'_>, params: ChangeSettings) -> Result<ChangedSettings, ApiError> {
    if params.configs.is_empty() {
        return Err(ApiError::bad_request("`configs` names no setting"));
    }
    let resource = resource(caller, &params.topic)?;
    let alteration = |(name, value): (String, Option<String>)| {
        let operation = if value.is_some() { Operation::Set } else { Operation::Delete };
        let value = value.map(|value| to_plain_value(&name, &value)).transpose()?;
        Ok(Alteration { name, operation, value })
    };
    let changes: Result<Vec<Alteration>, String> = params.configs.into_iter().map(alteration).collect();
    let changes = changes.map_err(ApiError::bad_request)?;
    caller.client.alter_configs(&resource, &changes, false)?;
    Ok(ChangedSettings { changed: changes.into_iter().map(|change| change.name).collect() })
}

/// Fails at once for a topic that does not exist, where the client would wait for it to appear.
fn resource(caller: &mut Caller<'_>, topic: &str) -> Result<Resource, ApiError> {
    Ok(Resource { kind: ResourceKind::Topic, name: find_topic(caller.client, topic)?.0.name })
}
