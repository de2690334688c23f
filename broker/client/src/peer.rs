//! A client connection to another node, with one request in flight at a time. As in Kafka, each purpose has
//! its own connection, so that a slow request does not block unrelated ones.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use protocol::api_key::ApiKey;
use protocol::frame::{self, LENGTH_BYTES, RequestHead};
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, Message};
use protocol::primitives::Reader;
use reactor::offload::offload;
use reactor::timeout::with_timeout;
use reactor::{Conn, host};
use security::sasl::credentials::ClientCredentials;
use security::tls::conn::Tls;

mod address;
mod client_key;
mod sasl;

pub use address::Address;
pub use client_key::ClientKey;

/// Why a request to another node failed. The connection is closed, and the next request opens a new one.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    #[error("{address} cannot be reached: {why}")]
    Unreachable { address: Address, why: String },
    #[error("{address} has not responded to {api} within {} ms", .timeout.as_millis())]
    TimedOut { address: Address, api: &'static str, timeout: Duration },
    #[error("authentication to {address} failed: {why}")]
    AuthenticationFailed { address: Address, why: String },
    #[error("{address} does not serve {api}")]
    UnsupportedApi { address: Address, api: &'static str },
    #[error("{address} sent an invalid {api} response: {why}")]
    Malformed { address: Address, api: &'static str, why: String },
    #[error(
        "no active controller is known; check that a majority of the controllers is running and reachable"
    )]
    NoController,
}

/// The TLS and SASL credentials with which this node connects to others. The default is plaintext without
/// authentication.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    pub tls: Option<ClientKey>,
    pub sasl: Option<ClientCredentials>,
}

/// A connection to another node for one purpose, opened on demand.
pub struct Peer {
    address: Address,
    credentials: Credentials,
    client_id: String,
    open: Option<OpenConnection>,
}

struct OpenConnection {
    conn: Rc<dyn Conn>,
    /// Highest version of each API that the node serves.
    max_versions: BTreeMap<i16, i16>,
    correlation_id: i32,
    read_buffer: BytesMut,
    /// When the SASL session is about to expire and the connection must be replaced.
    expires_ns: Option<u64>,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.conn.close();
    }
}

/// The memory budget for decoding a response: bytes per response byte, and a base amount.
const WEIGHT: usize = 16;
const WEIGHT_BASE: usize = 1 << 20;
/// The size limit of a response; no valid one is larger.
const RESPONSE_BYTES_MAX: usize = 512 << 20;
/// The most buffer space reserved for a response ahead of its arrival.
const READ_BYTES: usize = 256 << 10;
/// The ApiVersions version to send, which every KRaft-based Kafka supports.
const API_VERSIONS: i16 = 3;
/// The minimum connect timeout for each of a name's addresses, so that a slow handshake can complete.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

impl Peer {
    pub fn new(address: Address, client_id: impl Into<String>, credentials: &Credentials) -> Self {
        Self { address, credentials: credentials.clone(), client_id: client_id.into(), open: None }
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Sends a request in the highest version that both sides support, and waits for the response.
    pub async fn send<Q: Message, A: Message>(
        &mut self,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, PeerError> {
        let (version, body) = self.send_raw(request, timeout).await?;
        self.decode(&body, version)
    }

    /// Like `send`, but returns the response's version and undecoded body.
    pub async fn send_raw<Q: Message>(
        &mut self,
        request: &Q,
        timeout: Duration,
    ) -> Result<(i16, Bytes), PeerError> {
        let api = Q::KEY.and_then(ApiKey::from_i16).expect("a request has an API key");
        // Take the connection out until the response arrives, so that a cancelled request closes it instead
        // of leaving it half-used.
        let open = self.open.take();
        let sending = async {
            let is_due = |open: &OpenConnection| {
                open.expires_ns.is_some_and(|expires_ns| host().now_ns() >= expires_ns)
            };
            let mut open = match open.filter(|open| !is_due(open)) {
                Some(open) => open,
                None => self.connect(timeout).await?,
            };
            let version =
                open.max_versions.get(&api.as_i16()).map(|max_versions| api.versions().1.min(*max_versions));
            let unsupported = || PeerError::UnsupportedApi { address: self.address.clone(), api: api.name() };
            let version = version.ok_or_else(unsupported)?;
            let body = self.exchange(&mut open, api, version, request).await?;
            Ok((open, version, body))
        };
        match with_timeout(timeout, sending).await {
            Some(Ok((open, version, body))) => {
                self.open = Some(open);
                Ok((version, body))
            }
            Some(Err(error)) => Err(error),
            None => Err(PeerError::TimedOut { address: self.address.clone(), api: api.name(), timeout }),
        }
    }

    async fn connect(&self, timeout: Duration) -> Result<OpenConnection, PeerError> {
        let mut addresses = resolve(&self.address).await.map_err(|why| self.unreachable(why))?;
        if addresses.len() > 1 {
            // Start at a random address: the timeout may not suffice for all, and the next attempt must not
            // try the same ones.
            let first = host().random() as usize % addresses.len();
            addresses.rotate_left(first);
        }
        let mut open = self.connect_to_any(&addresses, timeout).await?;
        self.authenticate(&mut open).await?;
        Ok(open)
    }

    /// Each address gets a share of the timeout, so that one which drops packets does not hide the others.
    async fn connect_to_any(
        &self,
        addresses: &[SocketAddr],
        timeout: Duration,
    ) -> Result<OpenConnection, PeerError> {
        let Some((last, others)) = addresses.split_last() else {
            return Err(self.unreachable("the host name resolves to no address".to_owned()));
        };
        let share = (timeout / addresses.len() as u32).max(CONNECT_TIMEOUT_MIN);
        let mut failures = Vec::new();
        for &address in others {
            match with_timeout(share, self.connect_to(address)).await {
                Some(Ok(open)) => return Ok(open),
                Some(Err(PeerError::Unreachable { why, .. })) => failures.push(format!("{address}: {why}")),
                Some(Err(error)) => failures.push(format!("{address}: {error}")),
                None => failures.push(format!("{address}: timed out")),
            }
        }
        self.connect_to(*last).await.map_err(|error| match error {
            PeerError::Unreachable { why, .. } if !failures.is_empty() => {
                self.unreachable(format!("{}; {last}: {why}", failures.join("; ")))
            }
            error => error,
        })
    }

    async fn connect_to(&self, address: SocketAddr) -> Result<OpenConnection, PeerError> {
        let unreachable = |error: io::Error| self.unreachable(error.to_string());
        let conn = host().connect(address).await.map_err(unreachable)?;
        let conn = self.wrap_in_tls(conn).await.map_err(unreachable)?;
        let max_versions = BTreeMap::new();
        let mut open = OpenConnection {
            conn,
            max_versions,
            correlation_id: 0,
            read_buffer: BytesMut::new(),
            expires_ns: None,
        };
        let request = api_versions_request();
        let body = self.exchange(&mut open, ApiKey::ApiVersions, API_VERSIONS, &request).await?;
        let response: ApiVersionsResponse = self.decode(&body, API_VERSIONS)?;
        open.max_versions = response.api_keys.iter().map(|row| (row.api_key, row.max_version)).collect();
        Ok(open)
    }

    async fn wrap_in_tls(&self, conn: Rc<dyn Conn>) -> io::Result<Rc<dyn Conn>> {
        match &self.credentials.tls {
            Some(key) => Ok(Tls::connect(conn, key.reload(None).await, &self.address.host).await?),
            None => Ok(conn),
        }
    }

    /// Sends one request on `open` and returns the body of its response.
    async fn exchange<Q: Message>(
        &self,
        open: &mut OpenConnection,
        api: ApiKey,
        version: i16,
        request: &Q,
    ) -> Result<Bytes, PeerError> {
        open.correlation_id = open.correlation_id.wrapping_add(1);
        let correlation_id = open.correlation_id;
        let client_id = Some(Cow::from(&*self.client_id));
        let head = RequestHead { key: api, version, correlation_id, client_id };
        let frame = head.frame(request).map_err(|error| self.malformed(api, &error))?;
        open.conn.write(&[frame]).await.map_err(|error| self.unreachable(error.to_string()))?;
        let response = self.read_frame(open, api).await?;
        let mut reader = Reader::new(&response);
        let response_id = frame::decode_response_head(&mut reader, api, version)
            .map_err(|error| self.malformed(api, &error))?;
        if response_id != correlation_id {
            return Err(self.malformed(api, &format!("unexpected correlation id {response_id}")));
        }
        Ok(response.slice(response.len() - reader.remaining()..))
    }

    fn decode<A: Message>(&self, body: &Bytes, version: i16) -> Result<A, PeerError> {
        let budget = WEIGHT_BASE + body.len().saturating_mul(WEIGHT);
        let response = A::decode(&mut Reader::with_budget(body, budget), version);
        let api = A::KEY.and_then(ApiKey::from_i16).expect("a response has an API key");
        response.map_err(|error| self.malformed(api, &error))
    }

    async fn read_frame(&self, open: &mut OpenConnection, api: ApiKey) -> Result<Bytes, PeerError> {
        self.fill_buffer(open, LENGTH_BYTES).await?;
        let prefix =
            open.read_buffer[..LENGTH_BYTES].try_into().expect("the slice has the length of the prefix");
        let bytes =
            frame::frame_len(prefix, RESPONSE_BYTES_MAX).map_err(|error| self.malformed(api, &error))?;
        open.read_buffer.advance(LENGTH_BYTES);
        self.fill_buffer(open, bytes).await?;
        Ok(open.read_buffer.split_to(bytes).freeze())
    }

    async fn fill_buffer(&self, open: &mut OpenConnection, bytes: usize) -> Result<(), PeerError> {
        while open.read_buffer.len() < bytes {
            if open.read_buffer.is_empty() && !open.read_buffer.try_reclaim(READ_BYTES) {
                // With an empty buffer the reactor allocates on arrival, and a small response needs no system
                // call of its own.
                open.read_buffer = BytesMut::new();
            } else {
                open.read_buffer.reserve((bytes - open.read_buffer.len()).min(READ_BYTES));
            }
            let read = open.conn.read(&mut open.read_buffer).await;
            match read {
                Ok(0) => return Err(self.unreachable("the node has closed the connection".to_owned())),
                Ok(_) => {}
                Err(error) => return Err(self.unreachable(error.to_string())),
            }
        }
        Ok(())
    }

    fn unreachable(&self, why: String) -> PeerError {
        PeerError::Unreachable { address: self.address.clone(), why }
    }

    fn malformed(&self, api: ApiKey, why: &dyn fmt::Display) -> PeerError {
        PeerError::Malformed { address: self.address.clone(), api: api.name(), why: why.to_string() }
    }
}

pub fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "millstream".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    }
}

/// Resolves a host name on a helper thread, because DNS lookups block.
async fn resolve(address: &Address) -> Result<Vec<SocketAddr>, String> {
    if let Ok(ip) = address.host.parse() {
        return Ok(vec![SocketAddr::new(ip, address.port)]);
    }
    let host_and_port = (address.host.clone(), address.port);
    offload(move || host_and_port.to_socket_addrs().map(Iterator::collect).map_err(|error| error.to_string()))
        .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use reactor::{Kind, Listener, Pin, Plan};
    use storage::disk::{Class, LocalFuture};

    use super::*;

    /// Responds to the first request of the first connection.
    async fn respond(listener: Rc<dyn Listener>) {
        let conn = host().adopt(listener.accept().await.unwrap()).unwrap();
        conn.read(&mut BytesMut::with_capacity(1024)).await.unwrap();
        let response = ApiVersionsResponse::default();
        let frame = frame::response_frame(ApiKey::ApiVersions, API_VERSIONS, 1, &response).unwrap();
        conn.write(&[frame]).await.unwrap();
    }

    #[test]
    fn a_silent_address_does_not_hide_the_next_one() {
        static IS_CONNECTED: AtomicBool = AtomicBool::new(false);
        let main = || -> LocalFuture<'static, ()> {
            Box::pin(async {
                let listen = || host().listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
                let (silent, responsive) = (listen(), listen());
                let addresses = [silent.local(), responsive.local()];
                host().spawn(Class::Append, Box::pin(respond(responsive)));
                let name = Address { host: "127.0.0.1".to_owned(), port: addresses[0].port() };
                let peer = Peer::new(name, "test", &Credentials::default());
                let connecting = peer.connect_to_any(&addresses, Duration::from_secs(2));
                let connected = with_timeout(Duration::from_secs(30), connecting).await;
                IS_CONNECTED.store(matches!(connected, Some(Ok(_))), Ordering::Relaxed);
            })
        };
        let plan = Plan { kind: Kind::Portable, pin: Pin::Off, ..Plan::new(1, Vec::new()) };
        reactor::start(plan, Arc::new(main)).unwrap().join().unwrap();
        assert!(IS_CONNECTED.load(Ordering::Relaxed));
    }
}
