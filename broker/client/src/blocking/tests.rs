//! Runs a client against two scripted brokers, of which the first is silent or slow.

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;

use protocol::frame::{RequestHead, response_frame};
use protocol::messages::api_versions_response::ApiVersion;
use protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::{
    ApiVersionsResponse, FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse, MetadataResponse,
};
use protocol::primitives::Reader;

use super::*;
use crate::Client;
use crate::admin::cluster::Node;
use crate::admin::{IfMissing, Target};

const HOST: &str = "127.0.0.1";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Both brokers stay listed. A heartbeat is a slow request, which lasts for three questions to broker 1.
#[derive(Default)]
struct Cluster {
    ports: [i32; 2],
    /// Also the coordinator.
    leader: AtomicUsize,
    is_first_frozen: AtomicBool,
    connections: [AtomicUsize; 2],
    metadata_requests: [AtomicUsize; 2],
}

impl Cluster {
    fn start() -> (Arc<Self>, Client) {
        let listeners = [0, 1].map(|_| TcpListener::bind((HOST, 0)).unwrap());
        let ports = listeners.each_ref().map(|it| it.local_addr().unwrap().port().into());
        let cluster = Arc::new(Self { ports, ..Self::default() });
        for (node, listener) in listeners.into_iter().enumerate() {
            let cluster = cluster.clone();
            thread::spawn(move || {
                for mut socket in listener.incoming().flatten() {
                    let cluster = cluster.clone();
                    cluster.connections[node].fetch_add(1, SeqCst);
                    thread::spawn(move || while cluster.respond(node, &mut socket).is_ok() {});
                }
            });
        }
        let bootstrap = ports.map(|port| address_of(HOST, port));
        (cluster, Client::connect(&bootstrap, TIMEOUT, ClientSettings::default()).unwrap())
    }

    fn respond(&self, node: usize, socket: &mut TcpStream) -> io::Result<()> {
        let mut length = [0; 4];
        socket.read_exact(&mut length)?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        socket.read_exact(&mut request)?;
        if node == 0 && self.is_first_frozen.load(SeqCst) {
            return Ok(());
        }
        let head = RequestHead::decode(&mut Reader::new(&request)).unwrap();
        match head.key {
            ApiKey::ApiVersions => {
                let apis = [ApiKey::Metadata, ApiKey::FindCoordinator, ApiKey::Heartbeat];
                let apis = apis.map(|it| ApiVersion { api_key: it.as_i16(), min_version: 0, max_version: 9 });
                reply(socket, &head, &ApiVersionsResponse { api_keys: apis.into(), ..Default::default() })
            }
            ApiKey::Metadata => {
                self.metadata_requests[node].fetch_add(1, SeqCst);
                reply(socket, &head, &self.metadata())
            }
            ApiKey::FindCoordinator => {
                let MetadataResponseBroker { node_id, host, port, .. } =
                    self.broker(self.leader.load(SeqCst));
                reply(socket, &head, &FindCoordinatorResponse { node_id, host, port, ..Default::default() })
            }
            _ => {
                while self.metadata_requests[1].load(SeqCst) < 3 {
                    thread::sleep(Duration::from_millis(10));
                }
                reply(socket, &head, &HeartbeatResponse::default())
            }
        }
    }

    fn broker(&self, node: usize) -> MetadataResponseBroker {
        MetadataResponseBroker {
            node_id: node as i32,
            host: HOST.to_owned(),
            port: self.ports[node],
            rack: None,
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let leader_id = self.leader.load(SeqCst) as i32;
        let partitions =
            vec![MetadataResponsePartition { leader_id, isr_nodes: vec![0, 1], ..Default::default() }];
        let topics =
            vec![MetadataResponseTopic { name: Some("t".to_owned()), partitions, ..Default::default() }];
        MetadataResponse { brokers: vec![self.broker(0), self.broker(1)], topics, ..Default::default() }
    }
}

fn reply(socket: &mut TcpStream, head: &RequestHead<'_>, response: &impl Message) -> io::Result<()> {
    socket.write_all(&response_frame(head.key, head.version, head.correlation_id, response).unwrap())
}

fn call_first(client: &mut Client) -> Result<HeartbeatResponse, ClientError> {
    client.request(Target::Node(0), &HeartbeatRequest::default(), i16::MAX)
}

fn leader(client: &mut Client) -> i32 {
    client.topic("t", IfMissing::Fail).unwrap().leader(0).unwrap()
}

#[test]
fn a_frozen_leader_or_coordinator_is_left_once_it_is_replaced() {
    let (cluster, mut client) = Cluster::start();
    assert_eq!((leader(&mut client), client.coordinator("g").unwrap()), (0, 0));
    cluster.is_first_frozen.store(true, SeqCst);
    cluster.leader.store(1, SeqCst);
    // The second time, the client knows the new leader but not the new coordinator.
    for _ in 0..2 {
        let error = call_first(&mut client).unwrap_err();
        assert!(matches!(error, ClientError::TimedOut { timeout, .. } if timeout != TIMEOUT), "{error}");
        assert_eq!(leader(&mut client), 1);
    }
}

#[test]
fn a_slow_request_outlasts_a_leader_change_and_costs_one_login() {
    let (cluster, mut client) = Cluster::start();
    assert_eq!(leader(&mut client), 0);
    cluster.leader.store(1, SeqCst);
    call_first(&mut client).unwrap();
    assert_eq!(cluster.connections[1].load(SeqCst), 1);
}

#[test]
fn a_client_for_one_broker_waits_for_its_whole_timeout() {
    let (cluster, client) = Cluster::start();
    cluster.is_first_frozen.store(true, SeqCst);
    let node = Node { id: 0, address: address_of(HOST, cluster.ports[0]), rack: None, is_fenced: false };
    let whole = Duration::from_millis(1500);
    let error = call_first(&mut client.fork(&[node], whole)).unwrap_err();
    assert!(matches!(error, ClientError::TimedOut { timeout, .. } if timeout == whole), "{error}");
}

#[test]
fn a_preferred_broker_that_cannot_be_reached_is_tried_once() {
    let (cluster, mut client) = Cluster::start();
    leader(&mut client);
    client.disconnect();
    client.bootstrap.remove(0);
    client.timeout = Duration::from_secs(1);
    cluster.is_first_frozen.store(true, SeqCst);
    for _ in 0..3 {
        client.roster.prefer_next();
        assert_eq!([leader(&mut client), leader(&mut client)], [0, 0]);
    }
    assert_eq!(cluster.connections[0].load(SeqCst), 2, "the bootstrap connection and one attempt");
}
