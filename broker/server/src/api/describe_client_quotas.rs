//! DescribeClientQuotas (48), versions 0-1.
//!
//! Lists the quotas whose entities match a filter (KIP-546). v1: flexible encoding.

use std::collections::BTreeMap;
use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::metadata::security::QuotaEntity;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_client_quotas_request::ComponentData;
use protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use crate::auth::authorization::denial_message;
use crate::connections::Caller;
use crate::request::{Reply, Request};
use crate::shard::Shard;

/// The condition on one component of a quota entity.
#[derive(Debug, PartialEq)]
enum Match<'a> {
    /// Matches this name; `None` matches the default entity.
    Exact(Option<&'a str>),
    Any,
}

type Filter<'a> = BTreeMap<&'a str, Match<'a>>;

pub(crate) fn handle(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<DescribeClientQuotasRequest>,
) -> Reply {
    let (header, body) = (request.header, request.body);
    let may_describe =
        shard.auth.permissions(caller, header.key).allow(Operation::DescribeConfigs, Resource::CLUSTER);
    let denied = || {
        let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        Err((error, denial_message(error).unwrap_or_default()))
    };
    let filter = match if may_describe { filter(&body.components) } else { denied() } {
        Ok(filter) => filter,
        Err((error, message)) => {
            return header.reply(&DescribeClientQuotasResponse {
                error_code: error.0,
                error_message: Some(message),
                entries: None,
                ..DescribeClientQuotasResponse::default()
            });
        }
    };
    let image = shard.context.image.borrow();
    let wanted =
        image.security.quotas.iter().filter(|(entity, _)| matches_filter(entity, &filter, body.strict));
    let entries = wanted.map(|(entity, limits)| EntryData {
        entity: entity
            .iter()
            .cloned()
            .map(|(entity_type, entity_name)| EntityData { entity_type, entity_name })
            .collect(),
        values: limits.iter().map(|(key, &value)| ValueData { key: key.clone(), value }).collect(),
    });
    let entries = Some(entries.collect());
    header.reply(&DescribeClientQuotasResponse { entries, ..DescribeClientQuotasResponse::default() })
}

fn filter(components: &[ComponentData]) -> Result<Filter<'_>, (ErrorCode, String)> {
    let invalid = |message: String| Err((ErrorCode::INVALID_REQUEST, message));
    let mut filter = Filter::new();
    for it in components {
        let kind = it.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.".to_owned());
        }
        if filter.contains_key(kind) {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
        if !matches!(kind, "user" | "client-id" | "ip") {
            return Err((ErrorCode::UNSUPPORTED_VERSION, format!("Unsupported entity type {kind}")));
        }
        let wanted = match (it.match_type, it.r#match.as_deref()) {
            (0, Some(name)) => Match::Exact(Some(name)),
            (0, None) => {
                return invalid(
                    "Request specified MATCH_TYPE_EXACT, but set match string to null.".to_owned(),
                );
            }
            (1, None) => Match::Exact(None),
            (2, None) => Match::Any,
            (1 | 2, Some(_)) => {
                let name = if it.match_type == 1 { "DEFAULT" } else { "SPECIFIED" };
                return invalid(format!(
                    "Request specified MATCH_TYPE_{name}, but also specified a match string."
                ));
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        filter.insert(kind, wanted);
    }
    if filter.contains_key("ip") && filter.len() > 1 {
        let message = "Invalid entity filter component combination. IP filter component should not be used with user or \
                       clientId filter component.";
        return invalid(message.to_owned());
    }
    Ok(filter)
}

fn matches_filter(entity: &QuotaEntity, filter: &Filter<'_>, is_strict: bool) -> bool {
    let name_of = |kind: &str| entity.iter().find(|(of, _)| of == kind).map(|(_, name)| name.as_deref());
    let is_match = filter.iter().all(|(kind, wanted)| match (name_of(kind), wanted) {
        (Some(name), Match::Exact(wanted)) => name == *wanted,
        (Some(_), Match::Any) => true,
        (None, _) => false,
    });
    is_match && (!is_strict || (entity.len() == filter.len() && !filter.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(kind: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        ComponentData { entity_type: kind.to_owned(), match_type, r#match: name.map(str::to_owned) }
    }

    #[test]
    fn filters_match_as_in_kafka() {
        let entity = |pairs: &[(&str, Option<&str>)]| -> QuotaEntity {
            pairs.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned))).collect()
        };
        let entities = [
            entity(&[("client-id", None), ("user", Some("alice"))]),
            entity(&[("user", Some("alice"))]),
            entity(&[("user", None)]),
            entity(&[("ip", Some("10.0.0.1"))]),
        ];
        let chosen = |components: &[ComponentData], is_strict| {
            let filter = filter(components).unwrap();
            let is_match = |at: &usize| matches_filter(&entities[*at], &filter, is_strict);
            (0..entities.len()).filter(is_match).collect::<Vec<_>>()
        };
        assert_eq!(chosen(&[], false), [0, 1, 2, 3]);
        assert_eq!(chosen(&[], true), Vec::<usize>::new());
        assert_eq!(chosen(&[component("user", 0, Some("alice"))], false), [0, 1]);
        assert_eq!(chosen(&[component("user", 0, Some("alice"))], true), [1]);
        assert_eq!(chosen(&[component("user", 1, None)], false), [2]);
        assert_eq!(chosen(&[component("user", 2, None)], false), [0, 1, 2]);
        assert_eq!(chosen(&[component("user", 2, None), component("client-id", 1, None)], true), [0]);
        assert_eq!(chosen(&[component("ip", 2, None)], true), [3]);
    }
}
