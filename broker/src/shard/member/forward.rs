//! Envelope: a client's request that only the controller can answer goes there whole, and its answer comes back whole.

use std::net::IpAddr;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    AlterConfigsRequest, DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse,
    IncrementalAlterConfigsRequest, Message,
};
use reactor::host;
use storage::disk::LocalFuture;

use super::{Member, PATIENCE, RETRY};
use crate::shard::Shard;
use crate::shard::connections::{Caller, Identity};

/// As long as a client waits for an answer, by Kafka's defaults.
const GIVEN_UP_AFTER_NS: u64 = 30_000_000_000;

/// Whether a member of a cluster leaves a request to the controller.
pub(crate) fn is_for_controller(key: ApiKey, version: i16, body: &[u8]) -> bool {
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
        // The loggers of this very process are its own.
        ApiKey::AlterConfigs => {
            let asked = AlterConfigsRequest::from_bytes(body, version);
            asked.is_ok_and(|asked| asked.resources.iter().all(|it| it.resource_type != LOGGERS))
        }
        ApiKey::IncrementalAlterConfigs => {
            let asked = IncrementalAlterConfigsRequest::from_bytes(body, version);
            asked.is_ok_and(|asked| asked.resources.iter().all(|it| it.resource_type != LOGGERS))
        }
        _ => false,
    }
}

/// Kafka's number for a broker's loggers as a resource.
const LOGGERS: i8 = 8;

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
