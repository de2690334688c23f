//! Runs a connection against scripted responses.

use protocol::error_code::ErrorCode;
use protocol::messages::api_versions_response::ApiVersion;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use security::Secret;
use security::sasl::Mechanism;
use security::sasl::credentials::ClientCredentials;

use super::*;

const RESPONSE_BYTES_MAX: usize = 1024;
const SECOND_NS: u64 = 1_000_000_000;

fn connection() -> Connection {
    Connection::new("test", RESPONSE_BYTES_MAX)
}

fn heartbeat(connection: &mut Connection) -> Pending {
    connection.encode(&HeartbeatRequest::default(), 4).unwrap().1
}

fn heartbeat_frame(correlation_id: i32, error_code: i16) -> Bytes {
    let response = HeartbeatResponse { error_code, ..HeartbeatResponse::default() };
    frame::response_frame(ApiKey::Heartbeat, 4, correlation_id, &response).unwrap()
}

fn complete(connection: &mut Connection, pending: &Pending) -> Response {
    match connection.next_response(pending).unwrap() {
        Received::Complete(response) => response,
        Received::Missing(bytes) => panic!("{bytes} bytes are missing"),
    }
}

/// Checks that `step` sends a `Q` in `version`, and responds in `response_version`. Returns the request and
/// the next step.
fn respond<Q: Message>(
    connection: &mut Connection,
    step: Step,
    (version, response_version): (i16, i16),
    response: &impl Message,
) -> (Q, Result<Step, ProtocolError>) {
    let Step::Send { frame, pending, handshake } = step else { panic!("{} is not sent", Q::NAME) };
    let mut reader = Reader::new(&frame[LENGTH_BYTES..]);
    let head = RequestHead::decode(&mut reader).unwrap();
    assert_eq!((head.key, head.version, head.client_id.as_deref()), (api_of::<Q>(), version, Some("test")));
    let response = frame::response_frame(head.key, response_version, head.correlation_id, response).unwrap();
    connection.read_buffer().extend_from_slice(&response);
    let response = complete(connection, &pending);
    (Q::decode(&mut reader, version).unwrap(), connection.on_response(handshake, &response))
}

fn api_versions(error: ErrorCode, rows: &[(ApiKey, i16, i16)]) -> ApiVersionsResponse {
    let row = |&(api, min_version, max_version): &(ApiKey, i16, i16)| ApiVersion {
        api_key: api.as_i16(),
        min_version,
        max_version,
    };
    ApiVersionsResponse {
        error_code: error.0,
        api_keys: rows.iter().map(row).collect(),
        ..Default::default()
    }
}

fn negotiated(rows: &[(ApiKey, i16, i16)]) -> Connection {
    let mut connection = connection();
    let step = connection.negotiate().unwrap();
    let (request, step) =
        respond::<ApiVersionsRequest>(&mut connection, step, (3, 3), &api_versions(ErrorCode::NONE, rows));
    assert_eq!(request.client_software_name, "millstream");
    assert!(matches!(step, Ok(Step::Done)));
    connection
}

fn sasl_connection() -> Connection {
    negotiated(&[(ApiKey::SaslAuthenticate, 0, 2)])
}

/// Starts authentication as `alice` and responds to the SaslHandshake request.
fn start_sasl(
    connection: &mut Connection,
    mechanism: Mechanism,
    error: ErrorCode,
) -> Result<Step, ProtocolError> {
    let password = Secret(Some("secret".to_owned()));
    let credentials =
        ClientCredentials { mechanism, user: "alice".to_owned(), password, is_delegation_token: false };
    let step = connection.authenticate(&credentials, "nonce".to_owned()).unwrap();
    let response = SaslHandshakeResponse { error_code: error.0, mechanisms: vec!["GSSAPI".to_owned()] };
    let (request, step) = respond::<SaslHandshakeRequest>(connection, step, (1, 1), &response);
    assert_eq!(request.mechanism, mechanism.name());
    step
}

/// Responds to a SaslAuthenticate request and evaluates the challenge. Returns the client's message and the
/// next step.
fn challenge(
    connection: &mut Connection,
    step: Step,
    text: &'static str,
    session_lifetime_ms: i64,
    now_ns: u64,
) -> (Bytes, Result<Step, ProtocolError>) {
    let response =
        SaslAuthenticateResponse { auth_bytes: text.into(), session_lifetime_ms, ..Default::default() };
    let (request, step) = respond::<SaslAuthenticateRequest>(connection, step, (2, 2), &response);
    let Ok(Step::Evaluate(challenge)) = step else { panic!("the challenge is not evaluated") };
    (request.auth_bytes, connection.on_evaluated(challenge.evaluate(), now_ns))
}

fn authenticate_plain(connection: &mut Connection, session_lifetime_ms: i64, now_ns: u64) {
    let step = start_sasl(connection, Mechanism::Plain, ErrorCode::NONE).unwrap();
    let (message, step) = challenge(connection, step, "", session_lifetime_ms, now_ns);
    assert!(message.ends_with(b"\0alice\0secret"), "{message:?}");
    assert!(matches!(step, Ok(Step::Done)));
}

#[test]
fn a_response_is_assembled_from_single_bytes() {
    let mut connection = connection();
    let pending = heartbeat(&mut connection);
    let frame = heartbeat_frame(1, 27);
    for (at, byte) in frame.iter().enumerate() {
        let expected = if at < LENGTH_BYTES { LENGTH_BYTES - at } else { frame.len() - at };
        let received = connection.next_response(&pending);
        assert!(matches!(received, Ok(Received::Missing(bytes)) if bytes == expected), "{at}: {received:?}");
        connection.read_buffer().extend_from_slice(&[*byte]);
    }
    assert_eq!(complete(&mut connection, &pending).decode::<HeartbeatResponse>().unwrap().error_code, 27);
    assert!(connection.read_buffer().is_empty());
}

#[test]
fn pipelined_responses_are_split_without_copying() {
    let mut connection = connection();
    let requests = [heartbeat(&mut connection), heartbeat(&mut connection)];
    connection.read_buffer().extend_from_slice(&[heartbeat_frame(1, 10), heartbeat_frame(2, 20)].concat());
    let buffer = connection.read_buffer().as_ptr_range();
    for (pending, error_code) in requests.iter().zip([10, 20]) {
        let response = complete(&mut connection, pending);
        assert!(buffer.contains(&response.body.as_ptr()));
        assert_eq!(response.decode::<HeartbeatResponse>().unwrap().error_code, error_code);
    }
}

#[test]
fn a_response_to_another_request_is_rejected() {
    let mut connection = connection();
    let pending = heartbeat(&mut connection);
    connection.read_buffer().extend_from_slice(&heartbeat_frame(2, 0));
    let expected = ProtocolError::WrongCorrelationId { api: ApiKey::Heartbeat, expected: 1, received: 2 };
    assert_eq!(connection.next_response(&pending).unwrap_err(), expected);
}

#[test]
fn invalid_lengths_are_rejected_before_the_body_arrives() {
    for (length, is_valid) in [(-1_i32, false), (0, false), (1024, true), (1025, false)] {
        let mut connection = connection();
        let pending = heartbeat(&mut connection);
        connection.read_buffer().extend_from_slice(&length.to_be_bytes());
        match connection.next_response(&pending) {
            Ok(Received::Missing(RESPONSE_BYTES_MAX)) if is_valid => {}
            Err(ProtocolError::Malformed { api: ApiKey::Heartbeat, .. }) if !is_valid => {}
            other => panic!("{length}: {other:?}"),
        }
    }
}

#[test]
fn the_highest_common_version_is_chosen() {
    let connection =
        negotiated(&[(ApiKey::Heartbeat, 1, 3), (ApiKey::Metadata, 0, 999), (ApiKey::Fetch, 998, 999)]);
    assert_eq!(connection.version(ApiKey::Heartbeat, i16::MAX), Ok(3));
    assert_eq!(connection.version(ApiKey::Heartbeat, 2), Ok(2));
    assert_eq!(connection.version(ApiKey::Metadata, i16::MAX), Ok(ApiKey::Metadata.versions().1));
    for (api, version_max) in [(ApiKey::Heartbeat, 0), (ApiKey::Fetch, i16::MAX), (ApiKey::Produce, i16::MAX)]
    {
        assert_eq!(connection.version(api, version_max), Err(ProtocolError::UnsupportedApi(api)));
    }
}

#[test]
fn negotiation_falls_back_to_version_0_once() {
    let unsupported = api_versions(ErrorCode::UNSUPPORTED_VERSION, &[]);
    let fall_back = |response: &ApiVersionsResponse| {
        let mut connection = connection();
        let step = connection.negotiate().unwrap();
        let (_, step) = respond::<ApiVersionsRequest>(&mut connection, step, (3, 0), &unsupported);
        let (_, step) = respond::<ApiVersionsRequest>(&mut connection, step.unwrap(), (0, 0), response);
        step.and_then(|_| connection.version(ApiKey::Heartbeat, i16::MAX))
    };
    assert_eq!(fall_back(&api_versions(ErrorCode::NONE, &[(ApiKey::Heartbeat, 0, 1)])), Ok(1));
    let code = ErrorCode::UNSUPPORTED_VERSION.0;
    assert_eq!(fall_back(&unsupported), Err(ProtocolError::NegotiationRejected { code }));
}

#[test]
fn a_rejected_mechanism_reports_the_offered_ones() {
    let code = ErrorCode::UNSUPPORTED_SASL_MECHANISM;
    let offered = vec!["GSSAPI".to_owned()];
    assert_eq!(
        start_sasl(&mut sasl_connection(), Mechanism::Plain, code).err(),
        Some(ProtocolError::MechanismRejected { mechanism: "PLAIN", code: code.0, offered })
    );
}

#[test]
fn rejected_credentials_report_the_message_of_the_server() {
    // Without an advertised version, SaslAuthenticate is sent in version 0.
    let mut connection = negotiated(&[]);
    let step = start_sasl(&mut connection, Mechanism::Plain, ErrorCode::NONE).unwrap();
    let (code, message) = (ErrorCode::SASL_AUTHENTICATION_FAILED.0, Some("wrong password".to_owned()));
    let response =
        SaslAuthenticateResponse { error_code: code, error_message: message.clone(), ..Default::default() };
    let (_, step) = respond::<SaslAuthenticateRequest>(&mut connection, step, (0, 0), &response);
    assert_eq!(step.err(), Some(ProtocolError::AuthenticationRejected { mechanism: "PLAIN", code, message }));
}

#[test]
fn scram_fails_if_the_server_does_not_know_the_password() {
    let mut connection = sasl_connection();
    let step = start_sasl(&mut connection, Mechanism::ScramSha256, ErrorCode::NONE).unwrap();
    let (first, step) = challenge(&mut connection, step, "r=nonce2,s=c2FsdA==,i=4096", 0, 0);
    assert_eq!(first, "n,,n=alice,r=nonce");
    let (proof, step) = challenge(&mut connection, step.unwrap(), "v=d3Jvbmc=", 0, 0);
    assert!(proof.starts_with(b"c=biws,r=nonce2,p="), "{proof:?}");
    assert!(matches!(step, Err(ProtocolError::InvalidChallenge(why)) if why.contains("signature")));
}

#[test]
fn reauthentication_is_due_after_85_percent_of_each_session() {
    let mut connection = sasl_connection();
    for started_ns in [SECOND_NS, 90 * SECOND_NS] {
        authenticate_plain(&mut connection, 100_000, started_ns);
        assert!(!connection.needs_reauthentication(|| started_ns + 85 * SECOND_NS - 1));
        assert!(connection.needs_reauthentication(|| started_ns + 85 * SECOND_NS));
    }
    for unlimited_ms in [0, -1, i64::MAX] {
        authenticate_plain(&mut connection, unlimited_ms, SECOND_NS);
        assert!(!connection.needs_reauthentication(|| u64::MAX - 1), "{unlimited_ms}");
    }
}

#[test]
fn reauthentication_waits_for_requests_in_flight() {
    let mut connection = sasl_connection();
    authenticate_plain(&mut connection, 1, 0);
    let pending = heartbeat(&mut connection);
    assert!(!connection.needs_reauthentication(|| SECOND_NS));
    connection.read_buffer().extend_from_slice(&heartbeat_frame(pending.correlation_id, 0));
    complete(&mut connection, &pending);
    assert!(connection.needs_reauthentication(|| SECOND_NS));
}
