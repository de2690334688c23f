//! The quotas of users, client IDs and IP addresses.

use client::admin::quotas::{CLIENTS, Entity, IPS, Quota, USERS};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::units::to_plain_value;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::page::{Page, Paging, SortKey};
use crate::route::{Empty, Route};

const SORT_KEYS: &[SortKey<QuotaValue>] = &[
    ("user", |a, b| a.key.user.cmp(&b.key.user)),
    ("client_id", |a, b| a.key.client_id.cmp(&b.key.client_id)),
    ("ip", |a, b| a.key.ip.cmp(&b.key.ip)),
    ("name", |a, b| a.key.name.cmp(&b.key.name)),
    ("value", |a, b| a.value.total_cmp(&b.value)),
];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/quotas", "The quotas; `q` searches entities and quota names", list),
        Route::post("/v1/quotas", "Set a quota", set),
        Route::delete("/v1/quotas", "Remove a quota", delete),
    ]
}

/// The entity is a user, a client ID, both, or an IP address.
#[derive(Serialize, Deserialize, JsonSchema)]
struct QuotaKey {
    /// The empty string stands for the default of all users, and likewise for `client_id` and `ip`.
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    /// `producer_byte_rate`, `consumer_byte_rate`, `request_percentage`, `controller_mutation_rate` or
    /// `connection_creation_rate`.
    name: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Quota")]
struct QuotaValue {
    #[serde(flatten)]
    key: QuotaKey,
    value: f64,
}

#[derive(Deserialize, JsonSchema)]
struct SetQuota {
    #[serde(flatten)]
    key: QuotaKey,
    /// A number, or text with a unit, such as `10MB/s`.
    value: Amount,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
enum Amount {
    Number(f64),
    Text(String),
}

fn list(caller: &mut Caller<'_>, paging: Paging) -> Result<Page<QuotaValue>, ApiError> {
    let mut quotas = caller.client.quotas(&Entity::new())?;
    quotas.retain(|it| {
        it.entity.iter().filter_map(|(_, name)| name.as_ref()).chain([&it.name]).any(|it| paging.matches(it))
    });
    let mut quotas: Vec<_> = quotas.into_iter().map(QuotaValue::of).collect();
    paging.sort(&mut quotas, SORT_KEYS)?;
    paging.page(quotas)
}

fn set(caller: &mut Caller<'_>, SetQuota { key, value }: SetQuota) -> Result<Empty, ApiError> {
    let value = match value {
        Amount::Number(number) => number,
        Amount::Text(text) => {
            let plain = to_plain_value(&key.name, &text).map_err(ApiError::bad_request)?;
            let number = plain.trim().parse::<f64>().ok().filter(|it| it.is_finite());
            number.ok_or_else(|| ApiError::bad_request(format!("`{text}` is not a number")))?
        }
    };
    alter(caller, key, Some(value))
}

fn delete(caller: &mut Caller<'_>, key: QuotaKey) -> Result<Empty, ApiError> {
    alter(caller, key, None)
}

fn alter(caller: &mut Caller<'_>, key: QuotaKey, value: Option<f64>) -> Result<Empty, ApiError> {
    let component = |(kind, name): (&str, Option<String>)| {
        name.map(|name| (kind.to_owned(), Some(name).filter(|name| !name.is_empty())))
    };
    let components = [(USERS, key.user), (CLIENTS, key.client_id), (IPS, key.ip)];
    let entity: Entity = components.into_iter().filter_map(component).collect();
    if entity.is_empty() {
        return Err(ApiError::bad_request("a quota needs `user`, `client_id` or `ip`"));
    }
    caller.client.alter_quotas(&entity, &[(key.name, value)], false)?;
    Ok(Empty {})
}

impl QuotaValue {
    fn of(Quota { entity, name, value }: Quota) -> Self {
        let find = |kind| entity.iter().find(|it| it.0 == kind).map(|it| it.1.clone().unwrap_or_default());
        Self { key: QuotaKey { user: find(USERS), client_id: find(CLIENTS), ip: find(IPS), name }, value }
    }
}
