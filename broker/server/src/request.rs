//! What the API handlers share: the request header, the reply, and the limits on a request's size.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use config::Config;
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::Message;
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};
use reactor::host;
use storage::disk::LocalFuture;

use crate::connections::Caller;
use crate::context::metadata_cache::EncodedBody;
use crate::metrics::Metrics;

pub(crate) mod forward;
pub(crate) mod group;
pub(crate) mod large;
pub(crate) mod offset_commit;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod response;
pub(crate) mod share_session;
pub(crate) mod share_state;

use response::Response;

/// A request header, kept until the response is written.
#[derive(Clone, Debug)]
pub(crate) struct Header {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// Where the errors of the response are counted.
    pub(crate) metrics: Rc<Metrics>,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    Undecodable(DecodeError),
    Unsupported(Box<UnsupportedRequest>),
    /// A forwarded request failed, and its API has no error response.
    UnknownApi,
    /// The controllers do not support the version of a forwarded request.
    UnsupportedVersion,
    /// A Produce with acks=0 failed. It has no response, so closing is the only way to signal the error.
    ProduceFailed,
    /// The response cannot be encoded in the requested version.
    Unencodable,
    /// The client sent an ordinary request before authenticating, or after its session expired.
    NotAuthenticated,
    AuthenticationFailed,
    /// A starting controller cannot authorize a caller that is not a super user.
    AclsNotLoaded,
    /// The same for a caller that requests a vote. Unlike a broker, it cannot just wait for a leader.
    VoterNotSuperUser,
    /// A broker whose metadata has stopped advancing authorizes only super users.
    AclsStale,
    /// A starting controller cannot verify SCRAM credentials.
    CredentialsNotLoaded,
}

/// A request for an API or a version that this broker does not serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnsupportedRequest {
    pub(crate) key: i16,
    pub(crate) version: i16,
    pub(crate) client_id: String,
}

/// Returns the rejection of an [`UnsupportedRequest`].
pub(crate) fn unsupported(key: i16, version: i16, client_id: &[u8]) -> Reply {
    const LOGGED_BYTES_MAX: usize = 200;
    let client_id = String::from_utf8_lossy(&client_id[..client_id.len().min(LOGGED_BYTES_MAX)]).into_owned();
    Reply::Close(CloseReason::Unsupported(Box::new(UnsupportedRequest { key, version, client_id })))
}

/// Most partitions that one request may look up or change. Each costs the broker ten times the bytes that it
/// takes in the request.
const PARTITIONS_MAX: usize = 250_000;

/// Takes the partition count of each topic, and returns the rejection if the total exceeds `PARTITIONS_MAX`.
pub(crate) fn check_partition_count(partitions: impl Iterator<Item = usize>) -> Option<Reply> {
    (partitions.sum::<usize>() > PARTITIONS_MAX)
        .then_some(Reply::Close(CloseReason::Undecodable(DecodeError::TooHeavy)))
}

/// Most groups that one request may name. Each costs a round trip to a core.
const GROUPS_MAX: usize = 25_000;

/// Returns the rejection if `count` exceeds `GROUPS_MAX`.
pub(crate) fn check_group_count(count: usize) -> Option<Reply> {
    (count > GROUPS_MAX).then_some(Reply::Close(CloseReason::Undecodable(DecodeError::TooHeavy)))
}

impl Header {
    /// Writes the response header, which follows the frame's length prefix.
    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.i32(self.correlation_id);
        if self.key.response_header_version(self.version) >= 1 {
            writer.no_tags();
        }
    }

    /// Encodes `message` as the response, and counts its errors. Closes the connection if it cannot be
    /// encoded in the request's version.
    pub(crate) fn reply<M: Message>(&self, message: &M) -> Reply {
        self.reply_in(message, self.version)
    }

    /// Like [`Header::reply`], but encodes the body in `version` instead of the request's version.
    pub(crate) fn reply_in<M: Message>(&self, message: &M, version: i16) -> Reply {
        message.for_each_error_code(version, |code| self.count_error(ErrorCode(code)));
        self.reply_with(|writer| message.encode(writer, version))
    }

    /// Counts an error code of the response, unless it is NONE. Only for responses that are not passed to
    /// [`Header::reply`].
    pub(crate) fn count_error(&self, error: ErrorCode) {
        self.metrics.count_error(self.key, error);
    }

    /// Like [`Header::reply`], with the body encoded by `write_body`. The caller counts the errors.
    pub(crate) fn reply_with(
        &self,
        write_body: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
    ) -> Reply {
        let encoded = Response::encode(|writer| {
            self.write(writer);
            write_body(writer)
        });
        encoded.map_or_else(|error| self.encoding_failed(&error), Reply::Now)
    }

    /// Replies with an already encoded body, which may be shared with other responses.
    pub(crate) fn reply_encoded(&self, encoded: Result<EncodedBody, EncodeError>) -> Reply {
        let EncodedBody { body, errors } = match encoded {
            Ok(encoded) => encoded,
            Err(error) => return self.encoding_failed(&error),
        };
        errors.iter().for_each(|(error, count)| self.metrics.count_errors(self.key, *error, *count));
        let mut writer = Writer::with_capacity(16);
        writer.i32(0);
        self.write(&mut writer);
        let length = i32::try_from(writer.len() - 4 + body.len()).expect("a response is smaller than 2 GiB");
        writer.written_mut()[..4].copy_from_slice(&length.to_be_bytes());
        Reply::Now(Response::from_parts([writer.into_bytes(), body]))
    }

    /// Logs that a response cannot be encoded in the requested version, which is a broker bug, and closes the
    /// connection.
    pub(crate) fn encoding_failed(&self, error: &EncodeError) -> Reply {
        tracing::error!(api = self.key.name(), version = self.version, %error, "failed to encode response");
        Reply::Close(CloseReason::Unencodable)
    }
}

/// After the API key, the version, the correlation id and its own length.
const CLIENT_ID_AT: usize = 10;

/// Parses the request header. An unsupported version closes the connection, except for ApiVersions, which
/// responds with an error.
#[inline]
pub(crate) fn parse(mut frame: Bytes, metrics: &Rc<Metrics>) -> Result<Request<Bytes>, Reply> {
    let mut reader = Reader::new(&frame);
    let undecodable = |error| Reply::Close(CloseReason::Undecodable(error));
    let key = reader.i16().map_err(undecodable)?;
    let version = reader.i16().map_err(undecodable)?;
    let correlation_id = reader.i32().map_err(undecodable)?;
    let client_id = reader.string_bytes(false);
    let is_served = |api: &ApiKey| api.supports(version) || *api == ApiKey::ApiVersions;
    let Some(key) = ApiKey::from_i16(key).filter(is_served) else {
        return Err(unsupported(key, version, client_id.ok().flatten().unwrap_or_default()));
    };
    let client_id = client_id.map_err(undecodable)?;
    if key.request_header_version(version) >= 2 {
        reader.skip_tags().map_err(undecodable)?;
    }
    let start = frame.len() - reader.remaining();
    let header = Header { key, version, correlation_id, metrics: metrics.clone() };
    let client_id =
        client_id.map_or_else(Bytes::new, |id| frame.slice(CLIENT_ID_AT..CLIENT_ID_AT + id.len()));
    frame.advance(start);
    Ok(Request { header, client_id, body: frame })
}

/// Sends the final reply of a failed authentication. Kafka: the reply is delayed, to slow down password
/// guessing.
pub(crate) fn authentication_failed(config: &Config, last: Reply) -> Reply {
    Reply::Later(Box::pin(delay_final_reply(config.failed_authentication_delay, last)))
}

pub(crate) async fn delay_final_reply(delay: Duration, last: Reply) -> Reply {
    host().sleep(delay).await;
    match last {
        Reply::Now(response) => Reply::Last(response),
        closed => closed,
    }
}

/// Maps PRODUCER_FENCED to INVALID_PRODUCER_EPOCH for request versions that predate it.
pub(crate) fn map_fenced_error(error: ErrorCode, supports_fenced: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !supports_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}

/// Generates `count` random ids, for topics and other new objects.
pub(crate) fn random_ids(count: usize) -> Vec<Uuid> {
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

/// Counts a request among the connection's offset writes until it has its response.
pub(crate) fn track_offset_write(caller: &Caller, reply: Reply) -> Reply {
    let Reply::Later(waiting) = reply else { return reply };
    let writes = caller.offset_writes.clone();
    writes.set(writes.get() + 1);
    Reply::Later(Box::pin(async move {
        let reply = waiting.await;
        writes.set(writes.get() - 1);
        reply
    }))
}
