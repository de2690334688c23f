//! The API table and request dispatch. ApiVersions and docs/protocol-support.md are derived from the table.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use cluster::groups::{Client, Command, Groups, IncomingRequest, Reply as GroupReply};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::Message;
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};
use reactor::host;
use storage::disk::LocalFuture;

use crate::shard::Shard;
use crate::shard::connections::Caller;
pub(crate) use crate::shard::connections::response::Response;
use crate::shard::member::forward::is_forwarded;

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

/// A request header, kept until the response is written.
#[derive(Clone, Debug)]
pub(crate) struct Header {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

/// A request: undecoded (`Bytes`) or decoded.
#[derive(Clone, Debug)]
pub(crate) struct Request<Body> {
    pub(crate) header: Header,
    /// The `client.id` as sent; empty if it was null.
    pub(crate) client_id: Bytes,
    pub(crate) body: Body,
}

/// The result of a handler. Everything a handler does before it returns is the *ordered part*: the
/// connection's next request is handled only afterwards. Responses are written in request order.
pub(crate) enum Reply {
    Now(Response),
    /// The *waiting part*, which completes asynchronously. It must not resolve to another `Later`.
    Later(LocalFuture<'static, Self>),
    /// No response, for Produce with acks=0.
    Nothing,
    Close(CloseReason),
    /// A final response, after which the connection is closed.
    Last(Response),
}

/// Why the broker closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    Undecodable(DecodeError),
    UnknownApi,
    UnsupportedVersion,
    /// A Produce with acks=0 failed. It has no response, so closing is the only way to signal the error.
    ProduceFailed,
    /// The response cannot be encoded in the requested version.
    Unencodable,
    /// The client sent an ordinary request before authenticating, or after its session expired.
    NotAuthenticated,
    AuthenticationFailed,
}

/// Most partitions that one request may look up or change. Each costs the broker ten times the bytes that it
/// takes in the request.
const PARTITIONS_MAX: usize = 250_000;

/// Takes the partition count of each topic, and returns the rejection if the total exceeds `PARTITIONS_MAX`.
fn check_partition_count(partitions: impl Iterator<Item = usize>) -> Option<Reply> {
    (partitions.sum::<usize>() > PARTITIONS_MAX)
        .then_some(Reply::Close(CloseReason::Undecodable(DecodeError::TooHeavy)))
}

/// Most groups that one request may name. Each costs a round trip to a core.
const GROUPS_MAX: usize = 25_000;

/// Returns the rejection if `count` exceeds `GROUPS_MAX`.
fn check_group_count(count: usize) -> Option<Reply> {
    (count > GROUPS_MAX).then_some(Reply::Close(CloseReason::Undecodable(DecodeError::TooHeavy)))
}

impl Header {
    /// Writes the response header, which follows the frame's length prefix.
    fn write(&self, writer: &mut Writer) {
        writer.i32(self.correlation_id);
        if self.key.response_header_version(self.version) >= 1 {
            writer.no_tags();
        }
    }

    /// Encodes `message` as the response. Closes the connection if it cannot be encoded in the request's
    /// version.
    pub(crate) fn reply<M: Message>(&self, message: &M) -> Reply {
        self.reply_in(message, self.version)
    }

    /// Like [`Header::reply`], but encodes the body in `version` instead of the request's version.
    pub(crate) fn reply_in<M: Message>(&self, message: &M, version: i16) -> Reply {
        self.reply_with(|writer| message.encode(writer, version))
    }

    /// Like [`Header::reply`], with the body encoded by `write_body`.
    fn reply_with(&self, write_body: impl FnOnce(&mut Writer) -> Result<(), EncodeError>) -> Reply {
        let encoded = Response::encode(|writer| {
            self.write(writer);
            write_body(writer)
        });
        encoded.map_or_else(|error| self.encoding_failed(&error), Reply::Now)
    }

    /// Replies with an already encoded body, which may be shared with other responses.
    pub(crate) fn reply_shared(&self, body: Result<Bytes, EncodeError>) -> Reply {
        let body = match body {
            Ok(body) => body,
            Err(error) => return self.encoding_failed(&error),
        };
        let mut writer = Writer::with_capacity(16);
        writer.i32(0);
        self.write(&mut writer);
        let length = i32::try_from(writer.len() - 4 + body.len()).expect("a response is smaller than 2 GiB");
        writer.written_mut()[..4].copy_from_slice(&length.to_be_bytes());
        Reply::Now(Response { parts: vec![writer.into_bytes(), body] })
    }

    /// Logs that a response cannot be encoded in the requested version, which is a broker bug, and closes the
    /// connection.
    fn encoding_failed(&self, error: &EncodeError) -> Reply {
        tracing::error!(api = self.key.name(), version = self.version, %error, "failed to encode response");
        Reply::Close(CloseReason::Unencodable)
    }
}

/// Passes one complete frame, without its length prefix, to the handler of its API.
pub(crate) fn dispatch(shard: &Rc<Shard>, caller: &Caller, frame: Bytes) -> Reply {
    if caller.identity.borrow().authentication.uses_raw_tokens() {
        return sasl_authenticate::handle_raw_token(shard, caller, frame);
    }
    let raw_frame = shard.config.membership.is_some().then(|| frame.clone());
    let request = match parse(frame) {
        Ok(request) => request,
        Err(reply) => return reply,
    };
    let key = request.header.key;
    if !shard.admits_request(caller, key) {
        return authentication_failed(shard, Reply::Close(CloseReason::NotAuthenticated));
    }
    if let Some(raw_frame) =
        raw_frame.filter(|_| is_forwarded(key) && !is_token_request_denied(shard, caller, key))
    {
        return envelope::handle(shard, caller, request, raw_frame);
    }
    match APIS.iter().find(|api| api.key == key) {
        Some(api) => (api.handle)(shard, caller, request),
        None => Reply::Close(CloseReason::UnknownApi),
    }
}

/// Kafka: a delegation token request is not forwarded to the controller if the caller may not use tokens.
fn is_token_request_denied(shard: &Shard, caller: &Caller, key: ApiKey) -> bool {
    const TOKENS: [ApiKey; 3] =
        [ApiKey::CreateDelegationToken, ApiKey::RenewDelegationToken, ApiKey::ExpireDelegationToken];
    TOKENS.contains(&key) && shard.delegation_token_config(caller).is_err()
}

/// Sends the final reply of a failed authentication. Kafka: the reply is delayed, to slow down password
/// guessing.
fn authentication_failed(shard: &Shard, last: Reply) -> Reply {
    Reply::Later(Box::pin(delay_final_reply(shard.config.failed_authentication_delay, last)))
}

async fn delay_final_reply(delay: Duration, last: Reply) -> Reply {
    host().sleep(delay).await;
    match last {
        Reply::Now(response) => Reply::Last(response),
        closed => closed,
    }
}

/// Maps PRODUCER_FENCED to INVALID_PRODUCER_EPOCH for request versions that predate it.
fn map_fenced_error(error: ErrorCode, supports_fenced: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !supports_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}

/// Generates `count` random ids, for topics and other new objects.
fn random_ids(count: usize) -> Vec<Uuid> {
    let host = host();
    let id = || {
        let (high, low) = (host.random().to_be_bytes(), host.random().to_be_bytes());
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&high);
        bytes[8..].copy_from_slice(&low);
        Uuid::from_random(bytes)
    };
    (0..count).map(|_| id()).collect()
}

/// Parses the request header. An unsupported version closes the connection, except for ApiVersions, which
/// responds with an error.
fn parse(frame: Bytes) -> Result<Request<Bytes>, Reply> {
    let mut reader = Reader::new(&frame);
    let undecodable = |error| Reply::Close(CloseReason::Undecodable(error));
    let key = reader.i16().map_err(undecodable)?;
    let version = reader.i16().map_err(undecodable)?;
    let correlation_id = reader.i32().map_err(undecodable)?;
    let Some(key) = ApiKey::from_i16(key) else { return Err(Reply::Close(CloseReason::UnknownApi)) };
    let (min, max) = key.versions();
    if !(min..=max).contains(&version) && key != ApiKey::ApiVersions {
        return Err(Reply::Close(CloseReason::UnsupportedVersion));
    }
    let client_id = reader.string_bytes(false).map_err(undecodable)?;
    if key.request_header_version(version) >= 2 {
        reader.skip_tags().map_err(undecodable)?;
    }
    let start = frame.len() - reader.remaining();
    let header = Header { key, version, correlation_id };
    let client_id = client_id.map_or_else(Bytes::new, |id| frame.slice_ref(id));
    Ok(Request { header, client_id, body: frame.slice(start..) })
}

/// Describes a call to the group coordinator: how a request becomes a command, and how the coordinator's
/// reply or an error becomes the API's response.
struct GroupCall<Input, Output> {
    command: fn(IncomingRequest<Input>) -> Command,
    /// Extracts the response; `None` if the reply belongs to another command.
    extract: fn(GroupReply) -> Option<Output>,
    on_error: fn(ErrorCode) -> Output,
}

impl<Input: Send + 'static, Output: 'static> GroupCall<Input, Output> {
    /// Sends the request to the group's coordinator core. By the time this returns, the request is ordered
    /// among the other requests to that core.
    fn send(
        &self,
        shard: &Rc<Shard>,
        requester: Requester,
        group: &str,
        request: Input,
    ) -> LocalFuture<'static, Output> {
        let (command, extract, on_error) = (self.command, self.extract, self.on_error);
        let Requester { version, client } = requester;
        let fresh_id = random_ids(1)[0];
        let pending = shard.submit_to_coordinator::<Groups>(
            group,
            Box::new(move |ticket| command(IncomingRequest { ticket, version, client, fresh_id, request })),
        );
        Box::pin(async move {
            match pending.await {
                Ok(reply) => extract(reply).expect("the coordinator's reply matches the command"),
                Err(error) => on_error(error),
            }
        })
    }
}

impl<Input, Output: 'static> GroupCall<Input, Output> {
    /// Returns the error response without calling the coordinator, for an unauthorized caller.
    fn reject(&self, error: ErrorCode) -> LocalFuture<'static, Output> {
        Box::pin(std::future::ready((self.on_error)(error)))
    }
}

/// The client that sends a group request, and the request's API version.
#[derive(Clone)]
struct Requester {
    version: i16,
    client: Client,
}

impl Requester {
    fn new<Body>(caller: &Caller, request: &Request<Body>) -> Self {
        let id = String::from_utf8_lossy(&request.client_id).into_owned();
        // Kafka: Java's `InetAddress` format, `hostname/address`, with the host name unresolved and so empty.
        let host = format!("/{}", caller.peer.ip());
        Self { version: request.header.version, client: Client { id, host, principal: caller.principal() } }
    }
}

/// Counts a request among the connection's offset writes until it has its response.
fn track_offset_write(caller: &Caller, reply: Reply) -> Reply {
    let Reply::Later(waiting) = reply else { return reply };
    let writes = caller.offset_writes.clone();
    writes.set(writes.get() + 1);
    Reply::Later(Box::pin(async move {
        let reply = waiting.await;
        writes.set(writes.get() - 1);
        reply
    }))
}

/// Decodes the body for a handler of a generated message.
fn decoded<M: Message>(
    shard: &Rc<Shard>,
    caller: &Caller,
    request: Request<Bytes>,
    handle: fn(&Rc<Shard>, &Caller, Request<M>) -> Reply,
) -> Reply {
    let budget = shard.config.request_weight_max(request.body.len());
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
    use crate::shard::access::permissions;
    use crate::shard::member::forward::CLUSTER_ONLY_APIS;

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
