//! Envelope: a client's request that only the controller can answer goes there whole, and its answer comes back whole.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use cluster::controller::{AlterConfigs, Outcomes, Refused};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse,
    IncrementalAlterConfigsRequest, Message,
};
use protocol::primitives::{Reader, Writer};
use reactor::host;
use storage::disk::LocalFuture;

use super::{Member, PATIENCE, RETRY};
use crate::shard::Shard;
use crate::shard::connections::{Caller, Identity};

/// As long as a client waits for an answer, by Kafka's defaults.
const GIVEN_UP_AFTER_NS: u64 = 30_000_000_000;

/// What only members of a cluster serve: a single node has no quorum to change.
pub(crate) const OF_MEMBERS_ONLY: [ApiKey; 2] = [ApiKey::AddRaftVoter, ApiKey::RemoveRaftVoter];

/// Whether a member of a cluster leaves a request to the controller.
pub(crate) fn is_for_controller(key: ApiKey) -> bool {
    match key {
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::ElectLeaders
        | ApiKey::AlterPartitionReassignments
        | ApiKey::ListPartitionReassignments
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::UpdateFeatures
        | ApiKey::UnregisterBroker
        | ApiKey::UnregisterController
        | ApiKey::DescribeQuorum => true,
        other => OF_MEMBERS_ONLY.contains(&other),
    }
}

impl Shard {
    /// A request's whole frame, header and all, as it came from a client; its answer in the same form. None: no controller was heard in
    /// time. Callable on any core.
    pub(crate) fn forward(
        self: &Rc<Self>,
        request: Bytes,
        caller: &Caller,
    ) -> LocalFuture<'static, Option<Bytes>> {
        let (identity, from) = (caller.identity.borrow().clone(), caller.peer.ip());
        self.on(0, move |shard| {
            let member = shard.member();
            Box::pin(async move { member?.forward(request, identity, from).await })
        })
    }

    /// Has the controller change settings in the caller's name. No resource comes twice; each has its outcome, in their order.
    pub(in crate::shard) fn forward_configs(
        self: &Rc<Self>,
        command: AlterConfigs,
        caller: &Caller,
    ) -> LocalFuture<'static, Outcomes> {
        let asked: Vec<(i8, String)> =
            command.resources.iter().map(|it| (it.kind, it.name.clone())).collect();
        let request = match command.resources.first().map(|it| it.replaces_all) {
            None => return Box::pin(std::future::ready(Vec::new())),
            Some(true) => {
                framed(ApiKey::AlterConfigs, ALTER_CONFIGS_VERSION, &AlterConfigsRequest::from(command))
            }
            Some(false) => framed(
                ApiKey::IncrementalAlterConfigs,
                INCREMENTAL_VERSION,
                &IncrementalAlterConfigsRequest::from(command),
            ),
        };
        let Some(request) = request else {
            let refused = Refused { code: ErrorCode::INVALID_REQUEST, message: None };
            return Box::pin(std::future::ready(vec![Err(refused); asked.len()]));
        };
        let answering = self.forward(request, caller);
        Box::pin(async move {
            let mut told = answering.await.and_then(|answer| outcomes_in(&answer)).unwrap_or_default();
            let unheard = Refused { code: ErrorCode::REQUEST_TIMED_OUT, message: None };
            asked
                .iter()
                .map(|resource| told.remove(resource).unwrap_or_else(|| Err(unheard.clone())))
                .collect()
        })
    }
}

/// The flexible versions, whose answers have the same form.
const ALTER_CONFIGS_VERSION: i16 = 2;
const INCREMENTAL_VERSION: i16 = 1;

/// A request of a flexible version as a client without a name would send it.
fn framed(key: ApiKey, version: i16, request: &impl Message) -> Option<Bytes> {
    let (correlation_id, client_id_len) = (0, 0);
    let mut writer = Writer::with_capacity(256);
    writer.i16(key as i16);
    writer.i16(version);
    writer.i32(correlation_id);
    writer.i16(client_id_len);
    writer.no_tags();
    request.encode(&mut writer, version).ok()?;
    Some(writer.into_bytes())
}

type ByResource = BTreeMap<(i8, String), Result<(), Refused>>;

fn outcomes_in(answer: &[u8]) -> Option<ByResource> {
    let mut reader = Reader::new(answer);
    let _correlation_id = reader.i32().ok()?;
    reader.skip_tags().ok()?;
    let answer = AlterConfigsResponse::decode(&mut reader, ALTER_CONFIGS_VERSION).ok()?;
    let told = answer.responses.into_iter().map(|it| {
        let refused = Refused { code: ErrorCode(it.error_code), message: it.error_message };
        ((it.resource_type, it.resource_name), if it.error_code == 0 { Ok(()) } else { Err(refused) })
    });
    Some(told.collect())
}

impl Member {
    async fn forward(&self, request_data: Bytes, identity: Identity, from: IpAddr) -> Option<Bytes> {
        let client_host_address = match from {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        };
        let request_principal = Some(principal(&identity));
        let request = EnvelopeRequest { request_data, request_principal, client_host_address };
        let deadline_ns = host().now_ns() + GIVEN_UP_AFTER_NS;
        while host().now_ns() < deadline_ns {
            let answered =
                self.forwarding.lock().await.ask::<_, EnvelopeResponse>(&request, PATIENCE * 6).await;
            match answered {
                Ok(answer) if answer.error_code == 0 => return answer.response_data,
                Ok(answer) if answer.error_code == ErrorCode::NOT_CONTROLLER.0 => {}
                Ok(answer) => {
                    let error = ErrorCode(answer.error_code).name();
                    tracing::warn!(error, "a client's request is not forwarded");
                    return None;
                }
                Err(error) => tracing::debug!(%error, "a client's request is not forwarded yet"),
            }
            host().sleep(RETRY).await;
        }
        None
    }
}

/// Who asks, whose rights the controller looks at: a version, then the message. A name that is too long for it is nobody's there.
fn principal(identity: &Identity) -> Bytes {
    const VERSION: i16 = 0;
    let principal = DefaultPrincipalData {
        r#type: identity.principal.kind.to_string(),
        name: identity.principal.name.to_string(),
        token_authenticated: identity.by_token,
    };
    let mut bytes = BytesMut::new();
    bytes.put_i16(VERSION);
    bytes.put_slice(&principal.to_bytes(VERSION).unwrap_or_default());
    bytes.freeze()
}
