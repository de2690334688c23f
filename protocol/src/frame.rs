//! Message framing on a connection: a length prefix, then a header, then the message.
//!
//! The header version is derived from the API key and version, so the header can be read without knowing
//! anything else about the message.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;

use crate::api_key::ApiKey;
use crate::messages::Message;
use crate::primitives::{DecodeError, EncodeError, Reader, Writer};

pub const LENGTH_BYTES: usize = 4;

/// An unusable length prefix. The connection must be closed: either the next frame boundary is unknown, or
/// the frame is too large to buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameError {
    Negative(i32),
    TooLarge { bytes: usize, bytes_max: usize },
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Negative(length) => write!(f, "invalid frame length of {length} bytes"),
            Self::TooLarge { bytes, bytes_max } => {
                write!(f, "a frame of {bytes} bytes exceeds the limit of {bytes_max}")
            }
        }
    }
}

impl std::error::Error for FrameError {}

/// Validates a length prefix and returns the number of bytes after it. Call this before allocating for the
/// frame.
pub fn frame_len(prefix: [u8; LENGTH_BYTES], bytes_max: usize) -> Result<usize, FrameError> {
    let length = i32::from_be_bytes(prefix);
    match usize::try_from(length) {
        Err(_) => Err(FrameError::Negative(length)),
        Ok(bytes) if bytes > bytes_max => Err(FrameError::TooLarge { bytes, bytes_max }),
        Ok(bytes) => Ok(bytes),
    }
}

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHead<'a> {
    pub key: ApiKey,
    /// The version that the client sent; not checked against the supported versions.
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<Cow<'a, str>>,
}

/// Why a request header cannot be read. Kafka closes the connection without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadError {
    UnknownApi { key: i16, version: i16 },
    Malformed(DecodeError),
}

impl fmt::Display for HeadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownApi { key, version } => write!(f, "unknown API key {key} (version {version})"),
            Self::Malformed(error) => write!(f, "malformed request header: {error}"),
        }
    }
}

impl std::error::Error for HeadError {}

impl From<DecodeError> for HeadError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

impl<'a> RequestHead<'a> {
    /// Reads the header, leaving the reader at the start of the message.
    /// Kafka: the client id keeps its classic (non-compact) length in flexible headers, so that any version
    /// can be parsed up to that field.
    pub fn decode(r: &mut Reader<'a>) -> Result<Self, HeadError> {
        let (key, version) = (r.i16()?, r.i16()?);
        let key = ApiKey::from_i16(key).ok_or(HeadError::UnknownApi { key, version })?;
        let correlation_id = r.i32()?;
        let client_id = r.string_bytes(false)?.map(String::from_utf8_lossy);
        if key.request_header_version(version) >= 2 {
            r.skip_tags()?;
        }
        Ok(Self { key, version, correlation_id, client_id })
    }

    pub fn encode(&self, w: &mut Writer) -> Result<(), EncodeError> {
        w.i16(self.key.as_i16());
        w.i16(self.version);
        w.i32(self.correlation_id);
        w.nullable_string(self.client_id.as_deref(), false)?;
        if self.key.request_header_version(self.version) >= 2 {
            w.no_tags();
        }
        Ok(())
    }

    /// Encodes a complete request frame.
    pub fn frame<M: Message>(&self, request: &M) -> Result<Bytes, EncodeError> {
        debug_assert_eq!(M::KEY, Some(self.key.as_i16()));
        let mut w = Writer::new();
        let start = begin_frame(&mut w);
        self.encode(&mut w)?;
        request.encode(&mut w, self.version)?;
        end_frame(&mut w, start, 0)?;
        Ok(w.into_bytes())
    }
}

/// Reads a response header and returns its correlation id.
pub fn decode_response_head(r: &mut Reader<'_>, key: ApiKey, version: i16) -> Result<i32, DecodeError> {
    let correlation_id = r.i32()?;
    if key.response_header_version(version) >= 1 {
        r.skip_tags()?;
    }
    Ok(correlation_id)
}

pub(crate) fn encode_response_head(w: &mut Writer, key: ApiKey, version: i16, correlation_id: i32) {
    w.i32(correlation_id);
    if key.response_header_version(version) >= 1 {
        w.no_tags();
    }
}

/// Encodes a complete response frame.
pub fn response_frame<M: Message>(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &M,
) -> Result<Bytes, EncodeError> {
    debug_assert_eq!(M::KEY, Some(key.as_i16()));
    let mut w = Writer::new();
    let start = begin_frame(&mut w);
    encode_response_head(&mut w, key, version, correlation_id);
    response.encode(&mut w, version)?;
    end_frame(&mut w, start, 0)?;
    Ok(w.into_bytes())
}

/// The position at which a frame starts in a writer.
#[must_use = "pass this to end_frame to write the frame's length"]
#[derive(Debug)]
pub struct FrameStart(usize);

/// Reserves space for the length prefix of the frame that is written next.
pub fn begin_frame(w: &mut Writer) -> FrameStart {
    let start = FrameStart(w.len());
    w.i32(0);
    start
}

/// Fills in the length prefix. It covers the bytes written since `begin_frame` plus `external_bytes`: parts
/// of the frame that are sent from other buffers.
pub fn end_frame(w: &mut Writer, start: FrameStart, external_bytes: usize) -> Result<(), EncodeError> {
    let FrameStart(at) = start;
    let bytes = w.len() - at - LENGTH_BYTES + external_bytes;
    let length = i32::try_from(bytes).map_err(|_| EncodeError::TooLong)?;
    w.written_mut()[at..at + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{ApiVersionsRequest, ApiVersionsResponse, HeartbeatResponse, RequestHeader};

    #[test]
    fn frame_length_is_validated() {
        assert_eq!(frame_len([0, 0, 1, 0], 256), Ok(256));
        assert_eq!(frame_len([0; 4], 256), Ok(0));
        assert_eq!(frame_len([0, 0, 1, 1], 256), Err(FrameError::TooLarge { bytes: 257, bytes_max: 256 }));
        assert_eq!(frame_len([0xff; 4], usize::MAX), Err(FrameError::Negative(-1)));
    }

    #[test]
    fn request_head_matches_the_generated_header() {
        for (key, version, header_version) in [
            (ApiKey::Heartbeat, 3, 1),
            (ApiKey::Heartbeat, 4, 2),
            (ApiKey::ApiVersions, 2, 1),
            (ApiKey::ApiVersions, 99, 2),
        ] {
            for client_id in [None, Some(""), Some("producer-1")] {
                let head =
                    RequestHead { key, version, correlation_id: 77, client_id: client_id.map(Cow::from) };
                let mut w = Writer::new();
                head.encode(&mut w).unwrap();
                let generated = RequestHeader {
                    request_api_key: key.as_i16(),
                    request_api_version: version,
                    correlation_id: 77,
                    client_id: client_id.map(str::to_owned),
                };
                assert_eq!(w.written(), generated.to_bytes(header_version).unwrap());
                w.u8(9);
                let mut r = Reader::new(w.written());
                assert_eq!(RequestHead::decode(&mut r), Ok(head));
                assert_eq!(r.rest(), [9]);
            }
        }
    }

    #[test]
    fn unknown_apis_are_distinguished_from_malformed_headers() {
        let decode = |bytes: &[u8]| RequestHead::decode(&mut Reader::new(bytes)).map(|head| head.key);
        assert_eq!(
            decode(&[0, 4, 0, 1, 0, 0, 0, 0, 255, 255]),
            Err(HeadError::UnknownApi { key: 4, version: 1 })
        );
        assert_eq!(decode(&[0, 3, 0]), Err(HeadError::Malformed(DecodeError::Short)));
        assert_eq!(
            decode(&[0, 3, 0, 1, 0, 0, 0, 0, 0, 9, b'x']),
            Err(HeadError::Malformed(DecodeError::Short))
        );
        assert_eq!(
            decode(&[0, 3, 0, 1, 0, 0, 0, 0, 0, 1, 0xff]),
            Ok(ApiKey::Metadata),
            "text need not be UTF-8"
        );
    }

    #[test]
    fn frames_carry_their_length_and_the_header_of_their_version() {
        let response = response_frame(ApiKey::Heartbeat, 4, 5, &HeartbeatResponse::default()).unwrap();
        assert_eq!(response[..], [0, 0, 0, 12, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0]);
        let mut r = Reader::new(&response[LENGTH_BYTES..]);
        assert_eq!(decode_response_head(&mut r, ApiKey::Heartbeat, 4), Ok(5));
        assert_eq!(HeartbeatResponse::decode(&mut r, 4), Ok(HeartbeatResponse::default()));

        let response = response_frame(ApiKey::ApiVersions, 3, 5, &ApiVersionsResponse::default()).unwrap();
        assert_eq!(response[..10], [0, 0, 0, 12, 0, 0, 0, 5, 0, 0], "no tags before the error code");

        let head = RequestHead { key: ApiKey::ApiVersions, version: 0, correlation_id: 1, client_id: None };
        assert_eq!(
            head.frame(&ApiVersionsRequest::default()).unwrap()[..],
            [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255]
        );

        let mut w = Writer::new();
        w.u8(1);
        let start = begin_frame(&mut w);
        w.u8(2);
        end_frame(&mut w, start, 1000).unwrap();
        assert_eq!(w.written(), [1, 0, 0, 3, 233, 2]);
    }
}
