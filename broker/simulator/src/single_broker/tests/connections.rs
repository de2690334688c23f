//! The timeouts of client connections.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use test_support::seeds::seeds;

use super::*;

const SASL: &[&str] = &[
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    "inter.broker.listener.name=PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
    "sasl.mechanism.inter.broker.protocol=PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
     required user_carol=\"c\" user_dave=\"d\";",
    "connections.max.reauth.ms=3000",
];

/// Runs a scenario against a broker with these settings.
fn check_with(settings: &[&str], scenario: impl AsyncFnOnce(SocketAddr) + Copy + 'static) {
    for seed in seeds(5) {
        let mut run = Run::new(World::new(seed, false));
        let settings: Vec<_> = settings.iter().map(|&setting| setting.to_owned()).collect();
        run.node = Node::new(&run.world, 1, &settings);
        run.node.start(2);
        let address = run.node.address;
        run.clients.wait_for("the scenario to finish", async move {
            retry_until_ok(async || api_versions(&mut Client::connect(address, "probe").await?).await).await;
            scenario(address).await;
        });
    }
}

async fn sleep_ms(ms: u64) {
    host().sleep(Duration::from_millis(ms)).await;
}

async fn api_versions(client: &mut Client) -> io::Result<ApiVersionsResponse> {
    client.call(0, &ApiVersionsRequest::default()).await
}

async fn is_served(client: &mut Client) -> bool {
    client.call::<_, MetadataResponse>(9, &MetadataRequest::default()).await.is_ok()
}

async fn handshake(client: &mut Client, mechanism: &str) -> ErrorCode {
    let request = SaslHandshakeRequest { mechanism: mechanism.to_owned() };
    ErrorCode(client.call::<_, SaslHandshakeResponse>(1, &request).await.unwrap().error_code)
}

async fn authenticate(client: &mut Client, user: &str, password: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, "PLAIN").await, ErrorCode::NONE);
    let auth_bytes = format!("\0{user}\0{password}").into_bytes().into();
    client.call(2, &SaslAuthenticateRequest { auth_bytes }).await.unwrap()
}

async fn connect_as_carol(address: SocketAddr) -> Client {
    let mut client = Client::connect(address, "carol").await.unwrap();
    let response = authenticate(&mut client, "carol", "c").await;
    assert_eq!((response.error_code, response.session_lifetime_ms), (0, 3000));
    client
}

#[test]
fn a_session_expires_unless_reauthenticated() {
    check_with(SASL, async |address| {
        let (mut client, mut idle) = (connect_as_carol(address).await, connect_as_carol(address).await);
        sleep_ms(1500).await;
        assert_eq!(authenticate(&mut client, "carol", "c").await.error_code, 0);
        let too_soon = handshake(&mut client, "PLAIN").await;
        assert_eq!(too_soon, ErrorCode::ILLEGAL_SASL_STATE, "re-authentication is limited to once a second");
        assert!(is_served(&mut client).await && is_served(&mut idle).await);
        sleep_ms(2000).await;
        assert!(is_served(&mut client).await, "the re-authenticated session is still served");
        assert!(!is_served(&mut idle).await, "the other session has expired");

        let rejected = authenticate(&mut client, "dave", "d").await;
        let message = "Cannot change principals during re-authentication from User.carol: User.dave";
        assert_eq!((rejected.error_code, rejected.error_message.as_deref()), (58, Some(message)));
        let mut client = connect_as_carol(address).await;
        assert_eq!(handshake(&mut client, "SCRAM-SHA-256").await, ErrorCode::NONE);
        assert!(!is_served(&mut client).await, "re-authentication must use the same mechanism");
    });
}

#[test]
fn a_client_that_sends_one_byte_per_second_is_served() {
    check_with(&[], async |address| {
        let mut client = Client::connect(address, "slow").await.unwrap();
        for byte in client.start_request(0, &ApiVersionsRequest::default()).chunks(1) {
            client.write(Bytes::copy_from_slice(byte)).await.unwrap();
            sleep_ms(1000).await;
        }
        assert_eq!(client.receive::<ApiVersionsResponse>(TIMEOUT).await.unwrap().error_code, 0);
    });
}

#[test]
fn only_idle_connections_are_closed() {
    check_with(&["connections.max.idle.ms=10000"], async |address| {
        let mut busy = Client::connect(address, "busy").await.unwrap();
        let mut idle = Client::connect(address, "idle").await.unwrap();
        for _ in 0..4 {
            sleep_ms(9000).await;
            assert!(is_served(&mut busy).await);
        }
        assert!(!is_served(&mut idle).await);
    });
}
