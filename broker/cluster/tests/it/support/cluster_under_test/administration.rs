//! Administrative commands and their replies: features, elections, quotas, credentials, ACLs and tokens.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cluster::access::{Operation, PatternType, PermissionType, ResourceType};
use cluster::controller::{
    Command, CreateAcls, CreateDelegationToken, RenewDelegationToken, Reply, UpdateFeatures,
};
use protocol::ids::Uuid;
use protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use protocol::messages::create_acls_request::AclCreation;
use protocol::messages::create_acls_response::AclCreationResult;
use protocol::messages::delete_acls_request::DeleteAclsFilter;
use protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use protocol::messages::elect_leaders_request::TopicPartitions;
use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest,
    ElectLeadersRequest, UpdateFeaturesRequest,
};

/// Returns `None` for an unknown verb.
pub(super) fn parse(verb: &str, words: &[&str], validate_only: bool) -> Option<Command> {
    Some(match verb {
        "elect" => elect(words),
        "features" => {
            let feature_updates = words.iter().map(|word| level(word)).collect();
            let request = UpdateFeaturesRequest { timeout_ms: 1000, feature_updates, validate_only };
            Command::UpdateFeatures(UpdateFeatures { request, kraft_version: 1 })
        }
        "unregister" => Command::UnregisterBroker(words[0].parse().unwrap()),
        "unregister-controller" => Command::UnregisterController(words[0].parse().unwrap()),
        "quota" => {
            let entries = words.join(" ").split(" | ").map(quota).collect();
            Command::AlterClientQuotas(AlterClientQuotasRequest { entries, validate_only })
        }
        "scram" => scram(words),
        "allow" | "deny" => create_acls(verb, words),
        "delete-acls" => {
            let filters = words.join(" ").split(" | ").map(acl_filter).collect();
            Command::DeleteAcls(DeleteAclsRequest { filters })
        }
        "token" => create_token(words),
        "renew" => renew_token(words),
        "expire-tokens" => Command::RemoveExpiredTokens(words[0].parse().unwrap()),
        _ => return None,
    })
}

/// `allow User:a READ TOPIC:LITERAL:t HOST | ...`. `count=N` creates N ACLs with distinct names. An unknown
/// word gets an invalid code.
fn create_acls(verb: &str, words: &[&str]) -> Command {
    let mut creations = Vec::new();
    for text in words.join(" ").split(" | ") {
        let words: Vec<&str> = text.split(' ').collect();
        let [principal, operation, resource, host, ref more @ ..] = words[..] else { panic!("{text}") };
        let resource: Vec<&str> = resource.splitn(3, ':').collect();
        let one = AclCreation {
            resource_type: code(ResourceType::ALL, ResourceType::name, ResourceType::code, resource[0]),
            resource_name: resource[2].to_owned(),
            resource_pattern_type: code(PatternType::ALL, PatternType::name, PatternType::code, resource[1]),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation: code(Operation::ALL, Operation::name, Operation::code, operation),
            permission_type: if verb == "allow" { PermissionType::Allow } else { PermissionType::Deny }
                .code(),
        };
        match more.first().and_then(|word| word.strip_prefix("count=")) {
            None => creations.push(one),
            Some(count) => creations.extend((0..count.parse().unwrap()).map(|at: usize| AclCreation {
                resource_name: format!("{}{at}", one.resource_name),
                ..one.clone()
            })),
        }
    }
    let ids = (1..=creations.len()).map(|at| Uuid::from_u64_pair(fresh(), at as u64)).collect();
    Command::CreateAcls(CreateAcls { request: CreateAclsRequest { creations }, ids })
}

/// A number that makes the ids of each command unique.
fn fresh() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// The code for a name, or an invalid code if the name is unknown.
fn code<T: Copy>(all: &[T], name: fn(T) -> &'static str, code: fn(T) -> i8, word: &str) -> i8 {
    all.iter().find(|it| name(**it) == word).map_or(99, |it| code(*it))
}

/// `principal=User:a name=t type=3 pattern=2`. Omitted fields match anything.
fn acl_filter(text: &str) -> DeleteAclsFilter {
    let field = |key: &str| text.split(' ').find_map(|word| word.strip_prefix(key)).map(str::to_owned);
    let code = |key| field(key).map_or(1, |code| code.parse().unwrap());
    DeleteAclsFilter {
        resource_type_filter: code("type="),
        resource_name_filter: field("name="),
        pattern_type_filter: code("pattern="),
        principal_filter: field("principal="),
        host_filter: field("host="),
        operation: code("operation="),
        permission_type: code("permission="),
    }
}

fn elect(words: &[&str]) -> Command {
    let election_type = match words[0] {
        "preferred" => 0,
        "unclean" => 1,
        number => number.parse().unwrap(),
    };
    let partition = |word: &&str| {
        let (topic, index) = word.rsplit_once('-').unwrap();
        TopicPartitions { topic: topic.to_owned(), partitions: vec![index.parse().unwrap()] }
    };
    let topic_partitions = (words.len() > 1).then(|| words[1..].iter().map(partition).collect());
    Command::ElectLeaders(ElectLeadersRequest { election_type, topic_partitions, timeout_ms: 1000 })
}

fn level(word: &str) -> FeatureUpdateKey {
    let (feature, level) = word.split_once('=').unwrap();
    let (level, upgrade_type) = level.split_once('@').unwrap_or((level, "1"));
    FeatureUpdateKey {
        feature: feature.to_owned(),
        max_version_level: level.parse().unwrap(),
        upgrade_type: upgrade_type.parse().unwrap(),
        ..FeatureUpdateKey::default()
    }
}

fn quota(text: &str) -> EntryData {
    let mut words = text.split(' ').filter(|word| !word.is_empty());
    let pair = |pair: &str| {
        let (kind, name) = pair.split_once('=').unwrap();
        EntityData { entity_type: kind.to_owned(), entity_name: (name != "~").then(|| name.to_owned()) }
    };
    let entity = words.next().unwrap().split(',').filter(|it| *it != "nobody").map(pair).collect();
    let op = |word: &str| match word.split_once('=') {
        Some((key, value)) => OpData { key: key.to_owned(), value: value.parse().unwrap(), remove: false },
        None => OpData { key: word.strip_prefix('-').expect("-KEY").to_owned(), value: 0.0, remove: true },
    };
    EntryData { entity, ops: words.map(op).collect() }
}

fn scram(words: &[&str]) -> Command {
    let mut request = AlterUserScramCredentialsRequest::default();
    for word in words {
        let mut parts = word.trim_start_matches(['-', '+']).split(':');
        let mut next = || parts.next().unwrap();
        let (name, mechanism) = (next().to_owned(), next().parse().unwrap());
        if word.starts_with('-') {
            request.deletions.push(ScramCredentialDeletion { name, mechanism });
            continue;
        }
        request.upsertions.push(ScramCredentialUpsertion {
            name,
            mechanism,
            iterations: next().parse().unwrap(),
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(b"salted password"),
        });
    }
    Command::AlterUserScramCredentials(request)
}

/// The token id is derived from the creation time.
fn create_token(words: &[&str]) -> Command {
    let principal = |word: &&str| word.parse().unwrap();
    let now_ms = words[0].parse().unwrap();
    Command::CreateDelegationToken(CreateDelegationToken {
        owner: principal(&words[1]),
        requester: principal(&words[2]),
        renewers: words[3..].iter().map(principal).collect(),
        id: Uuid::from_u64_pair(0, now_ms as u64),
        now_ms,
        max_lifetime_ms: 1000,
        lifetime_ms: 100,
    })
}

fn renew_token(words: &[&str]) -> Command {
    let [now_ms, made_ms, lifetime_ms] = [0, 1, 3].map(|at| words[at].parse::<i64>().unwrap());
    let id = Uuid::from_u64_pair(0, made_ms as u64).to_string();
    let by = words[2].parse().unwrap();
    Command::RenewDelegationToken(RenewDelegationToken { id, by, now_ms, lifetime_ms })
}

/// One line for each part of a reply, or `None` if it is not an administrative reply.
pub(super) fn format_reply(reply: &Reply) -> Option<Vec<String>> {
    let line = super::line;
    Some(match reply {
        Reply::ElectLeaders(it) => {
            let rejected = (it.error_code != 0).then(|| line("refused", it.error_code, None));
            let partitions = it.replica_election_results.iter().flat_map(|topic| {
                topic.partition_result.iter().map(|it| {
                    let about = format!("{}-{}", topic.topic, it.partition_id);
                    line(&about, it.error_code, it.error_message.as_deref())
                })
            });
            rejected.into_iter().chain(partitions).collect()
        }
        Reply::UpdateFeatures(it) if it.error_code != 0 => {
            vec![line("refused", it.error_code, it.error_message.as_deref())]
        }
        Reply::UpdateFeatures(it) => {
            it.results.iter().map(|it| line(&it.feature, it.error_code, None)).collect()
        }
        Reply::AlterClientQuotas(it) => it
            .entries
            .iter()
            .map(|it| {
                let name = |name: &Option<String>| name.clone().unwrap_or("~".to_owned());
                let pairs =
                    it.entity.iter().map(|it| format!("{}={}", it.entity_type, name(&it.entity_name)));
                line(&pairs.collect::<Vec<_>>().join(","), it.error_code, it.error_message.as_deref())
            })
            .collect(),
        Reply::AlterUserScramCredentials(it) => {
            it.results.iter().map(|it| line(&it.user, it.error_code, it.error_message.as_deref())).collect()
        }
        Reply::CreateAcls(it) => {
            let result = |it: &AclCreationResult| match it.error_code {
                0 => "ok".to_owned(),
                code => line("refused", code, it.error_message.as_deref()),
            };
            let mut results: Vec<String> = it.results.iter().map(result).collect();
            results.dedup();
            results
        }
        Reply::DeleteAcls(it) => {
            let result = |it: &DeleteAclsFilterResult| match it.error_code {
                0 => format!("{} deleted", it.matching_acls.len()),
                code => line("refused", code, it.error_message.as_deref()),
            };
            it.filter_results.iter().map(result).collect()
        }
        Reply::CreateDelegationToken(Ok(it)) => vec![format!("made {}", it.token_id)],
        Reply::RenewDelegationToken(Ok(until_ms)) => vec![format!("until {until_ms}")],
        Reply::CreateDelegationToken(Err(rejected)) | Reply::RenewDelegationToken(Err(rejected)) => {
            vec![line("refused", rejected.code.0, rejected.message.as_deref())]
        }
        Reply::RemoveExpiredTokens => Vec::new(),
        _ => return None,
    })
}
