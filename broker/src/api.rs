//! The API table and request dispatch. ApiVersions and docs/protocol-support.md are derived from the table.

use std::rc::Rc;

use bytes::Bytes;
use protocol::api_key::ApiKey;
use protocol::messages::Message;
use protocol::primitives::Reader;

use crate::connections::Caller;
use crate::metadata::client::forward::is_forwarded;
use crate::request::{
    CloseReason, Reply, Request, authentication_failed, parse, track_offset_write, unsupported,
};
use crate::shard::Shard;

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_user_scram_credentials;
mod api_versions;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod envelope;
mod expire_delegation_token;
mod fetch;
mod find_coordinator;
mod get_telemetry_subscriptions;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod push_telemetry;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod write_txn_markers;

/// A Kafka API that this broker implements in full, with its handler.
pub(crate) struct Api {
    pub(crate) key: ApiKey,
    handle: fn(&Rc<Shard>, &Caller, Request<Bytes>) -> Reply,
}

/// Every API that this broker serves. The only others advertised are those that a cluster member forwards to
/// the controllers.
pub(crate) const APIS: &[Api] = &[
    Api { key: ApiKey::Produce, handle: produce::handle },
    Api { key: ApiKey::Fetch, handle: fetch::handle },
    Api { key: ApiKey::ListOffsets, handle: |s, c, r| decoded(s, c, r, list_offsets::handle) },
    Api { key: ApiKey::Metadata, handle: |s, c, r| decoded(s, c, r, metadata::handle) },
    Api {
        key: ApiKey::OffsetCommit,
        handle: |s, c, r| track_offset_write(c, decoded(s, c, r, offset_commit::handle)),
    },
    Api { key: ApiKey::OffsetFetch, handle: |s, c, r| decoded(s, c, r, offset_fetch::handle) },
    Api { key: ApiKey::FindCoordinator, handle: |s, c, r| decoded(s, c, r, find_coordinator::handle) },
    Api { key: ApiKey::JoinGroup, handle: |s, c, r| decoded(s, c, r, join_group::handle) },
    Api { key: ApiKey::Heartbeat, handle: |s, c, r| decoded(s, c, r, heartbeat::handle) },
    Api { key: ApiKey::LeaveGroup, handle: |s, c, r| decoded(s, c, r, leave_group::handle) },
    Api { key: ApiKey::SyncGroup, handle: |s, c, r| decoded(s, c, r, sync_group::handle) },
    Api { key: ApiKey::DescribeGroups, handle: |s, c, r| decoded(s, c, r, describe_groups::handle) },
    Api { key: ApiKey::ListGroups, handle: |s, c, r| decoded(s, c, r, list_groups::handle) },
    Api { key: ApiKey::SaslHandshake, handle: |s, c, r| decoded(s, c, r, sasl_handshake::handle) },
    Api { key: ApiKey::ApiVersions, handle: api_versions::handle },
    Api { key: ApiKey::CreateTopics, handle: |s, c, r| decoded(s, c, r, create_topics::handle) },
    Api { key: ApiKey::DeleteTopics, handle: |s, c, r| decoded(s, c, r, delete_topics::handle) },
    Api { key: ApiKey::DeleteRecords, handle: |s, c, r| decoded(s, c, r, delete_records::handle) },
    Api { key: ApiKey::InitProducerId, handle: |s, c, r| decoded(s, c, r, init_producer_id::handle) },
    Api {
        key: ApiKey::AddPartitionsToTxn,
        handle: |s, c, r| decoded(s, c, r, add_partitions_to_txn::handle),
    },
    Api { key: ApiKey::AddOffsetsToTxn, handle: |s, c, r| decoded(s, c, r, add_offsets_to_txn::handle) },
    Api { key: ApiKey::EndTxn, handle: |s, c, r| decoded(s, c, r, end_txn::handle) },
    Api { key: ApiKey::WriteTxnMarkers, handle: |s, c, r| decoded(s, c, r, write_txn_markers::handle) },
    Api { key: ApiKey::TxnOffsetCommit, handle: |s, c, r| decoded(s, c, r, txn_offset_commit::handle) },
    Api {
        key: ApiKey::DescribeTransactions,
        handle: |s, c, r| decoded(s, c, r, describe_transactions::handle),
    },
    Api { key: ApiKey::ListTransactions, handle: |s, c, r| decoded(s, c, r, list_transactions::handle) },
    Api {
        key: ApiKey::OffsetForLeaderEpoch,
        handle: |s, c, r| decoded(s, c, r, offset_for_leader_epoch::handle),
    },
    Api { key: ApiKey::SaslAuthenticate, handle: |s, c, r| decoded(s, c, r, sasl_authenticate::handle) },
    Api { key: ApiKey::CreatePartitions, handle: |s, c, r| decoded(s, c, r, create_partitions::handle) },
    Api { key: ApiKey::DescribeAcls, handle: |s, c, r| decoded(s, c, r, describe_acls::handle) },
    Api { key: ApiKey::CreateAcls, handle: |s, c, r| decoded(s, c, r, create_acls::handle) },
    Api { key: ApiKey::DeleteAcls, handle: |s, c, r| decoded(s, c, r, delete_acls::handle) },
    Api { key: ApiKey::DescribeConfigs, handle: |s, c, r| decoded(s, c, r, describe_configs::handle) },
    Api { key: ApiKey::AlterConfigs, handle: |s, c, r| decoded(s, c, r, alter_configs::handle) },
    Api { key: ApiKey::DescribeLogDirs, handle: |s, c, r| decoded(s, c, r, describe_log_dirs::handle) },
    Api { key: ApiKey::ElectLeaders, handle: |s, c, r| decoded(s, c, r, elect_leaders::handle) },
    Api {
        key: ApiKey::IncrementalAlterConfigs,
        handle: |s, c, r| decoded(s, c, r, incremental_alter_configs::handle),
    },
    Api {
        key: ApiKey::AlterReplicaLogDirs,
        handle: |s, c, r| decoded(s, c, r, alter_replica_log_dirs::handle),
    },
    Api {
        key: ApiKey::CreateDelegationToken,
        handle: |s, c, r| decoded(s, c, r, create_delegation_token::handle),
    },
    Api {
        key: ApiKey::RenewDelegationToken,
        handle: |s, c, r| decoded(s, c, r, renew_delegation_token::handle),
    },
    Api {
        key: ApiKey::ExpireDelegationToken,
        handle: |s, c, r| decoded(s, c, r, expire_delegation_token::handle),
    },
    Api {
        key: ApiKey::DescribeDelegationToken,
        handle: |s, c, r| decoded(s, c, r, describe_delegation_token::handle),
    },
    Api {
        key: ApiKey::DeleteGroups,
        handle: |s, c, r| track_offset_write(c, decoded(s, c, r, delete_groups::handle)),
    },
    Api {
        key: ApiKey::AlterPartitionReassignments,
        handle: |s, c, r| decoded(s, c, r, alter_partition_reassignments::handle),
    },
    Api {
        key: ApiKey::ListPartitionReassignments,
        handle: |s, c, r| decoded(s, c, r, list_partition_reassignments::handle),
    },
    Api {
        key: ApiKey::OffsetDelete,
        handle: |s, c, r| track_offset_write(c, decoded(s, c, r, offset_delete::handle)),
    },
    Api {
        key: ApiKey::DescribeClientQuotas,
        handle: |s, c, r| decoded(s, c, r, describe_client_quotas::handle),
    },
    Api { key: ApiKey::AlterClientQuotas, handle: |s, c, r| decoded(s, c, r, alter_client_quotas::handle) },
    Api {
        key: ApiKey::DescribeUserScramCredentials,
        handle: |s, c, r| decoded(s, c, r, describe_user_scram_credentials::handle),
    },
    Api {
        key: ApiKey::AlterUserScramCredentials,
        handle: |s, c, r| decoded(s, c, r, alter_user_scram_credentials::handle),
    },
    Api { key: ApiKey::DescribeQuorum, handle: |s, c, r| decoded(s, c, r, describe_quorum::handle) },
    Api { key: ApiKey::UpdateFeatures, handle: |s, c, r| decoded(s, c, r, update_features::handle) },
    Api { key: ApiKey::DescribeProducers, handle: |s, c, r| decoded(s, c, r, describe_producers::handle) },
    Api { key: ApiKey::UnregisterBroker, handle: |s, c, r| decoded(s, c, r, unregister_broker::handle) },
    Api {
        key: ApiKey::UnregisterController,
        handle: |s, c, r| decoded(s, c, r, unregister_controller::handle),
    },
    Api { key: ApiKey::DescribeCluster, handle: |s, c, r| decoded(s, c, r, describe_cluster::handle) },
    Api {
        key: ApiKey::DescribeTopicPartitions,
        handle: |s, c, r| decoded(s, c, r, describe_topic_partitions::handle),
    },
    Api {
        key: ApiKey::GetTelemetrySubscriptions,
        handle: |s, c, r| decoded(s, c, r, get_telemetry_subscriptions::handle),
    },
    Api { key: ApiKey::PushTelemetry, handle: |s, c, r| decoded(s, c, r, push_telemetry::handle) },
    Api {
        key: ApiKey::ListConfigResources,
        handle: |s, c, r| decoded(s, c, r, list_config_resources::handle),
    },
    Api {
        key: ApiKey::ConsumerGroupHeartbeat,
        handle: |s, c, r| decoded(s, c, r, consumer_group_heartbeat::handle),
    },
    Api {
        key: ApiKey::ConsumerGroupDescribe,
        handle: |s, c, r| decoded(s, c, r, consumer_group_describe::handle),
    },
];

/// Passes one complete frame, without its length prefix, to the handler of its API.
pub(crate) fn dispatch(shard: &Rc<Shard>, caller: &Caller, frame: Bytes) -> Reply {
    if caller.identity.borrow().authentication.uses_raw_tokens() {
        return sasl_authenticate::handle_raw_token(shard, caller, frame);
    }
    let raw_frame = shard.context.is_cluster_member().then(|| frame.clone());
    let request = match parse(frame, &shard.context.metrics) {
        Ok(request) => request,
        Err(reply) => return reply,
    };
    let key = request.header.key;
    if !shard.auth.admits_request(caller, key) {
        return authentication_failed(&shard.context.config, Reply::Close(CloseReason::NotAuthenticated));
    }
    if let Some(raw_frame) =
        raw_frame.filter(|_| is_forwarded(key) && !is_token_request_denied(shard, caller, key))
    {
        return envelope::handle(shard, caller, request, raw_frame);
    }
    match APIS.iter().find(|api| api.key == key) {
        Some(api) => (api.handle)(shard, caller, request),
        None => unsupported(key.as_i16(), request.header.version, &request.client_id),
    }
}

/// Kafka: a delegation token request is not forwarded to the controller if the caller may not use tokens.
fn is_token_request_denied(shard: &Shard, caller: &Caller, key: ApiKey) -> bool {
    const TOKENS: [ApiKey; 3] =
        [ApiKey::CreateDelegationToken, ApiKey::RenewDelegationToken, ApiKey::ExpireDelegationToken];
    TOKENS.contains(&key) && shard.auth.delegation_token_config(caller).is_err()
}

/// Decodes the body for a handler of a generated message.
fn decoded<M: Message>(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<Bytes>,
    handle: fn(&Rc<Shard>, &Caller, Request<M>) -> Reply,
) -> Reply {
    let budget = shard.context.config.request_weight_max(request.body.len());
    match M::decode(&mut Reader::with_budget(&request.body, budget), request.header.version) {
        Ok(body) => {
            handle(shard, caller, Request { header: request.header, client_id: request.client_id, body })
        }
        Err(error) => Reply::Close(CloseReason::Undecodable(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::authorization::permissions;
    use crate::metadata::client::forward::CLUSTER_ONLY_APIS;

    #[test]
    fn every_api_declares_its_required_permissions() {
        for api in APIS {
            let needs_permission = permissions::REQUIRED_PERMISSIONS.iter().any(|(key, ..)| *key == api.key);
            assert!(
                needs_permission != permissions::UNRESTRICTED_APIS.contains(&api.key),
                "{}",
                api.key.name()
            );
        }
    }

    /// Generates docs/protocol-support.md from the API table.
    fn protocol_support_page() -> String {
        let mut text = String::from(
            "# Protocol support\n\nApiVersions advertises exactly the APIs that are served. This page is \
             generated from the table in\n`broker/src/api.rs`; `UPDATE_DOCS=1 cargo test -p broker` \
             regenerates it.\n\n| API | key | versions | Apache Kafka 4.4 |\n|--|--|--|--|\n",
        );
        for key in ApiKey::all().filter(|key| key.is_for_broker()) {
            let served = APIS.iter().any(|api| api.key == key) || CLUSTER_ONLY_APIS.contains(&key);
            let (min, max) = key.versions();
            let (low, high) = key.advertised_versions();
            let ours = if served { format!("{low}-{high}") } else { "not yet".to_owned() };
            let theirs = format!("{min}-{max}");
            text.push_str(&format!("| {} | {} | {ours} | {theirs} |\n", key.name(), key as i16));
        }
        text.push_str(
            "\nProduce is advertised from version 0 but served from version 3, as in Apache Kafka: some \
             clients compress only if 0 is offered.\nGetTelemetrySubscriptions and PushTelemetry are \
             advertised if `http_listen` is set, because pushed metrics are exposed there.\nAddRaftVoter \
             and RemoveRaftVoter are advertised by members of a cluster, which forward them to its \
             controllers.\n",
        );
        text
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test of a file in the source tree")]
    fn protocol_support_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/protocol-support.md");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, protocol_support_page()).unwrap();
        }
        assert_eq!(std::fs::read_to_string(path).unwrap_or_default(), protocol_support_page());
    }
}
