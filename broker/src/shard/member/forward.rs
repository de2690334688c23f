//! Forwards client requests that only the controller can handle, unchanged in an Envelope request, and
//! returns the controller's response unchanged.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn, ready};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use cluster::controller::{AlterConfigs, ApiError, Outcomes};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::{LENGTH_BYTES, RequestHead, decode_response_head};
use protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse, IncrementalAlterConfigsRequest, Message,
};
use protocol::primitives::Reader;
use reactor::host;
use storage::disk::LocalFuture;

use super::requests::RequestQueue;
use crate::controller::active::ControllerChannel;
use crate::promise::{Promise, promise, spawn_task};
use crate::shard::Shard;
use crate::shard::connections::{Caller, Identity};
use crate::timeout::with_timeout;

/// How long a client waits for a response with Kafka's defaults.
pub(crate) const FORWARD_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// A working controller gets this long even if the client allows less or has disconnected, because some
/// clients do not wait for the response.
const FORWARD_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// How often a waiting request checks that its client is still connected.
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// APIs that only cluster members serve; a single node has no quorum to change.
pub(crate) const CLUSTER_ONLY_APIS: [ApiKey; 2] = [ApiKey::AddRaftVoter, ApiKey::RemoveRaftVoter];

/// Whether a cluster member forwards this API to the controller.
pub(crate) fn is_forwarded(key: ApiKey) -> bool {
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
        other => CLUSTER_ONLY_APIS.contains(&other),
    }
}

impl Shard {
    /// Forwards a client's request, header included, to the controller; the response has the same form. The
    /// request is canceled when the timeout expires or the client disconnects. Callable on any core.
    pub(crate) fn forward(
        self: &Rc<Self>,
        api: ApiKey,
        request: Bytes,
        caller: &Caller,
        timeout: Duration,
    ) -> LocalFuture<'static, Result<Bytes, ErrorCode>> {
        let ticket = host().random();
        let mut response = self.enqueue(ticket, api, envelope(request, caller), timeout);
        let (shard, connection) = (self.clone(), caller.fetch_state.clone());
        // Spawn a separate task, because the connection polls only its oldest reply and drops all replies
        // when it closes.
        Box::pin(spawn_task(async move {
            let mut interval = FORWARD_TIMEOUT_MIN;
            loop {
                if let Some(response) = with_timeout(interval, &mut response).await {
                    return response;
                }
                if connection.is_disconnected() {
                    shard.cancel_forwarded(ticket).await;
                    return response.await;
                }
                interval = CLIENT_CHECK_INTERVAL;
            }
        }))
    }

    /// Has the controller create topics under the caller's principal. The caller does not wait for the
    /// result, so it may disconnect.
    pub(in crate::shard) fn forward_creation(
        self: &Rc<Self>,
        request: &CreateTopicsRequest,
        caller: &Caller,
        client_id: &[u8],
    ) -> LocalFuture<'static, Result<CreateTopicsResponse, ErrorCode>> {
        let (api, version) = (ApiKey::CreateTopics, CREATE_TOPICS_VERSION);
        // The controller's quotas depend on the client id.
        let Some(frame) = encode_request(api, version, String::from_utf8_lossy(client_id), request) else {
            return Box::pin(ready(Err(ErrorCode::INVALID_REQUEST)));
        };
        let timeout = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
        let response = self.enqueue(host().random(), api, envelope(frame, caller), timeout);
        Box::pin(async move { decode_response(api, version, &response.await?) })
    }

    /// Has the controller alter configs under the caller's principal. The resources must be distinct; the
    /// outcomes are in their order.
    pub(in crate::shard) fn forward_configs(
        self: &Rc<Self>,
        command: AlterConfigs,
        caller: &Caller,
    ) -> LocalFuture<'static, Outcomes> {
        let resources: Vec<(i8, String)> =
            command.resources.iter().map(|it| (it.kind, it.name.clone())).collect();
        let (api, request) = match command.resources.first().map(|it| it.replaces_all) {
            None => return Box::pin(ready(Vec::new())),
            Some(true) => {
                let (api, request) = (ApiKey::AlterConfigs, AlterConfigsRequest::from(command));
                (api, encode_request(api, ALTER_CONFIGS_VERSION, Cow::from(""), &request))
            }
            Some(false) => {
                let (api, request) =
                    (ApiKey::IncrementalAlterConfigs, IncrementalAlterConfigsRequest::from(command));
                (api, encode_request(api, INCREMENTAL_VERSION, Cow::from(""), &request))
            }
        };
        let rejected = |code| Err(ApiError { code, message: None });
        let Some(request) = request else {
            return Box::pin(ready(vec![rejected(ErrorCode::INVALID_REQUEST); resources.len()]));
        };
        let response = self.forward(api, request, caller, FORWARD_TIMEOUT_MAX);
        Box::pin(async move {
            let mut outcomes = match response.await.and_then(|response| parse_config_outcomes(&response)) {
                Ok(outcomes) => outcomes,
                Err(code) => return vec![rejected(code); resources.len()],
            };
            let missing = || rejected(ErrorCode::UNKNOWN_SERVER_ERROR);
            resources.iter().map(|resource| outcomes.remove(resource).unwrap_or_else(missing)).collect()
        })
    }

    fn enqueue(
        self: &Rc<Self>,
        ticket: u64,
        api: ApiKey,
        envelope: EnvelopeRequest,
        timeout: Duration,
    ) -> LocalFuture<'static, Result<Bytes, ErrorCode>> {
        let timeout = timeout.clamp(FORWARD_TIMEOUT_MIN, FORWARD_TIMEOUT_MAX);
        let deadline_ns = host().now_ns() + timeout.as_nanos() as u64;
        self.on(0, move |shard| {
            let member = shard.member();
            Box::pin(async move {
                let member = member.ok_or(ErrorCode::REQUEST_TIMED_OUT)?;
                member.forwarder.send(ticket, api, &envelope, deadline_ns).await
            })
        })
    }

    fn cancel_forwarded(self: &Rc<Self>, ticket: u64) -> LocalFuture<'static, ()> {
        self.on(0, move |shard| {
            if let Some(member) = shard.member() {
                member.forwarder.cancel_forwarded(ticket);
            }
            Box::pin(ready(()))
        })
    }
}

/// Queues the client requests that are forwarded to the controller. Runs on core 0.
pub(super) struct Forwarder {
    queue: RequestQueue,
    /// Cancels a waiting request, by its ticket.
    cancellations: RefCell<BTreeMap<u64, Promise<()>>>,
}

impl Forwarder {
    pub(super) fn new(channel: ControllerChannel) -> Self {
        Self { queue: RequestQueue::new(channel), cancellations: RefCell::default() }
    }

    async fn send(
        &self,
        ticket: u64,
        api: ApiKey,
        envelope: &EnvelopeRequest,
        deadline_ns: u64,
    ) -> Result<Bytes, ErrorCode> {
        let (cancellation, mut canceled) = promise();
        self.cancellations.borrow_mut().insert(ticket, cancellation);
        let is_not_controller = |it: &EnvelopeResponse| it.error_code == ErrorCode::NOT_CONTROLLER.0;
        let mut sending = pin!(self.queue.send(api, envelope, deadline_ns, is_not_controller));
        let response = poll_fn(|context| match Pin::new(&mut canceled).poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(ErrorCode::REQUEST_TIMED_OUT)),
            Poll::Pending => sending.as_mut().poll(context),
        })
        .await;
        self.cancellations.borrow_mut().remove(&ticket);
        self.unwrap_envelope(api, response?)
    }

    /// Extracts the response from an envelope. Kafka: an envelope error is the broker's problem, so the
    /// client gets only a generic error.
    fn unwrap_envelope(&self, api: ApiKey, response: EnvelopeResponse) -> Result<Bytes, ErrorCode> {
        let code = ErrorCode(response.error_code);
        let advice = match code {
            ErrorCode::NONE => return response.response_data.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR),
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "; allow this broker CLUSTER_ACTION on the cluster",
            _ => "",
        };
        self.queue.report(api, &format_args!("the envelope was rejected with {code}{advice}"));
        Err(if code == ErrorCode::UNSUPPORTED_VERSION { code } else { ErrorCode::UNKNOWN_SERVER_ERROR })
    }

    fn cancel_forwarded(&self, ticket: u64) {
        let cancellation = self.cancellations.borrow_mut().remove(&ticket);
        if let Some(cancellation) = cancellation {
            cancellation.fulfil(());
        }
    }
}

/// Every controller that this broker can join supports these versions.
const CREATE_TOPICS_VERSION: i16 = 7;
/// The flexible versions of the two APIs, whose responses have the same form.
const ALTER_CONFIGS_VERSION: i16 = 2;
const INCREMENTAL_VERSION: i16 = 1;

/// Encodes a request as a client would send it, without the length prefix.
fn encode_request(
    key: ApiKey,
    version: i16,
    client_id: Cow<'_, str>,
    request: &impl Message,
) -> Option<Bytes> {
    let head = RequestHead { key, version, correlation_id: 0, client_id: Some(client_id) };
    Some(head.frame(request).ok()?.slice(LENGTH_BYTES..))
}

fn decode_response<A: Message>(key: ApiKey, version: i16, response: &[u8]) -> Result<A, ErrorCode> {
    let mut reader = Reader::new(response);
    let body = decode_response_head(&mut reader, key, version).and_then(|_| A::decode(&mut reader, version));
    body.map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)
}

type ByResource = BTreeMap<(i8, String), Result<(), ApiError>>;

fn parse_config_outcomes(response: &[u8]) -> Result<ByResource, ErrorCode> {
    let response: AlterConfigsResponse =
        decode_response(ApiKey::AlterConfigs, ALTER_CONFIGS_VERSION, response)?;
    let outcomes = response.responses.into_iter().map(|it| {
        let rejected = ApiError { code: ErrorCode(it.error_code), message: it.error_message };
        ((it.resource_type, it.resource_name), if it.error_code == 0 { Ok(()) } else { Err(rejected) })
    });
    Ok(outcomes.collect())
}

fn envelope(request_data: Bytes, caller: &Caller) -> EnvelopeRequest {
    let client_host_address = match caller.peer.ip() {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };
    let request_principal = Some(principal(&caller.identity.borrow()));
    EnvelopeRequest { request_data, request_principal, client_host_address }
}

/// Encodes the principal that the controller authorizes: a version, then the message. A name too long to
/// encode matches no principal there.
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
