//! The controller's listener and request handlers.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use cluster::controller::{AllocateProducerIds, Command, CreateTopics, DeleteTopics, Reply};
use protocol::api_key::ApiKey;
use protocol::error_code::ErrorCode;
use protocol::frame::{LENGTH_BYTES, RequestHead, frame_len, response_frame};
use protocol::ids::Uuid;
use protocol::messages::api_versions_response::ApiVersion;
use protocol::messages::fetch_request::FetchPartition;
use protocol::messages::fetch_response::{
    FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData, SnapshotId,
};
use protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, ApiVersionsResponse, CreateTopicsRequest,
    EnvelopeRequest, EnvelopeResponse, FetchRequest, FetchResponse, Message,
};
use protocol::primitives::Reader;
use reactor::{Conn, host};
use storage::disk::Class;

use super::{ADDRESS, Controller, NODE_ID};
use crate::client::with_timeout;

/// The APIs that the simulated controller serves.
const SERVED: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::Fetch,
    ApiKey::FetchSnapshot,
    ApiKey::Envelope,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::BrokerRegistration,
    ApiKey::BrokerHeartbeat,
    ApiKey::AlterPartition,
    ApiKey::AllocateProducerIds,
    ApiKey::AssignReplicasToDirs,
];
const REQUEST_BYTES_MAX: usize = 1 << 20;

pub(super) async fn serve(controller: Rc<RefCell<Controller>>) {
    let listener = host().listen(ADDRESS, 100).expect("the controller's address is free");
    loop {
        let Ok(socket) = listener.accept().await else { return };
        let conn = host().adopt(socket).expect("the socket is a simulated one");
        let controller = controller.clone();
        let serving = async move {
            // Errors are ignored: a broker that crashed or was partitioned reconnects.
            let _ = serve_connection(&controller, &*conn).await;
        };
        host().spawn(Class::Append, Box::pin(serving));
    }
}

/// Fences brokers whose session has expired.
pub(super) async fn watch_sessions(controller: Rc<RefCell<Controller>>) {
    loop {
        host().sleep(Duration::from_millis(500)).await;
        let mut controller = controller.borrow_mut();
        let all: Vec<i32> = controller.machine.image().brokers.keys().copied().collect();
        for id in all {
            if controller.is_due_for_fencing(id) {
                controller.fence(id);
            }
        }
    }
}

async fn serve_connection(controller: &Rc<RefCell<Controller>>, conn: &dyn Conn) -> io::Result<()> {
    let mut received = BytesMut::new();
    loop {
        while let Some(prefix) = received.first_chunk::<LENGTH_BYTES>() {
            let bytes = frame_len(*prefix, REQUEST_BYTES_MAX).expect("the request is within the size limit");
            if received.len() < LENGTH_BYTES + bytes {
                break;
            }
            received.advance(LENGTH_BYTES);
            let request = received.split_to(bytes);
            conn.write(&[handle_request(controller, &request).await]).await?;
        }
        if conn.read(&mut received).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
}

async fn handle_request(controller: &Rc<RefCell<Controller>>, request: &[u8]) -> Bytes {
    let mut body = Reader::new(request);
    let head = RequestHead::decode(&mut body).expect("a valid request header");
    match head.key {
        ApiKey::Fetch => {
            let request = read::<FetchRequest>(&mut body, head.version);
            framed(&head, &fetch(controller, &request).await)
        }
        _ => decide(&mut controller.borrow_mut(), &head, &mut body),
    }
}

fn decide(controller: &mut Controller, head: &RequestHead<'_>, body: &mut Reader<'_>) -> Bytes {
    let version = head.version;
    match head.key {
        ApiKey::ApiVersions => framed(head, &versions()),
        ApiKey::FetchSnapshot => framed(head, &controller.fetch_snapshot(&read(body, version))),
        ApiKey::Envelope => {
            controller.envelopes += 1;
            let request = read::<EnvelopeRequest>(body, version).request_data;
            let mut body = Reader::new(&request);
            let inner = RequestHead::decode(&mut body).expect("a client's request");
            let response_data = Some(decide(controller, &inner, &mut body).slice(LENGTH_BYTES..));
            framed(head, &EnvelopeResponse { response_data, error_code: 0 })
        }
        ApiKey::DeleteTopics => {
            match controller
                .decide(Command::DeleteTopics(DeleteTopics { request: read(body, version), version }))
            {
                Reply::DeleteTopics(response) => framed(head, &response),
                other => unreachable!("{other:?}"),
            }
        }
        ApiKey::BrokerRegistration => framed(head, &controller.register(read(body, version))),
        ApiKey::BrokerHeartbeat => framed(head, &controller.heartbeat(&read(body, version))),
        ApiKey::AlterPartition => framed(head, &controller.alter_partition(&read(body, version))),
        ApiKey::AssignReplicasToDirs => {
            match controller.decide(Command::AssignReplicasToDirs(read(body, version))) {
                Reply::AssignReplicasToDirs(reply) => framed(head, &reply),
                other => unreachable!("{other:?}"),
            }
        }
        ApiKey::AllocateProducerIds => framed(head, &controller.allocate_producer_ids(&read(body, version))),
        ApiKey::CreateTopics => {
            let request = read::<CreateTopicsRequest>(body, version);
            let fresh = |_: &_| Uuid::from_u64_pair(host().random(), host().random());
            let topic_ids = request.topics.iter().map(fresh).collect();
            let command = CreateTopics { request, topic_ids, random: host().random() };
            match controller.decide(Command::CreateTopics(command)) {
                Reply::CreateTopics(reply) => framed(head, &reply),
                other => unreachable!("{other:?}"),
            }
        }
        other => panic!("the controller received an unsupported request: {}", other.name()),
    }
}

impl Controller {
    fn read_log(&self, requested: &FetchPartition) -> PartitionData {
        let current_leader = LeaderIdAndEpoch { leader_id: NODE_ID, leader_epoch: self.epoch };
        let empty = PartitionData { current_leader, ..PartitionData::default() };
        if requested.current_leader_epoch < self.epoch {
            return PartitionData { error_code: ErrorCode::FENCED_LEADER_EPOCH.0, ..empty };
        }
        let empty =
            PartitionData { high_watermark: self.end_offset, last_stable_offset: self.end_offset, ..empty };
        if let Some(snapshot) = self.snapshot.as_ref().filter(|it| requested.fetch_offset < it.end_offset) {
            let snapshot_id = SnapshotId { end_offset: snapshot.end_offset, epoch: snapshot.epoch };
            return PartitionData { snapshot_id, ..empty };
        }
        let new = self.batches.iter().filter(|batch| batch.end_offset > requested.fetch_offset);
        // Kafka: the first batch is complete, and a response may end anywhere after it.
        let bytes_max =
            new.clone().next().map_or(0, |first| first.bytes.len()) + host().random() as usize % 4000;
        let records: Vec<u8> = new.flat_map(|batch| batch.bytes.iter().copied()).take(bytes_max).collect();
        PartitionData { records: Some(records.into()), ..empty }
    }

    fn allocate_producer_ids(&mut self, request: &AllocateProducerIdsRequest) -> AllocateProducerIdsResponse {
        let &AllocateProducerIdsRequest { broker_id, broker_epoch } = request;
        let command = AllocateProducerIds { broker_id, broker_epoch };
        let Reply::AllocateProducerIds(allocated) = self.decide(Command::AllocateProducerIds(command)) else {
            unreachable!("the reply matches the command")
        };
        match allocated {
            Ok(ids) => AllocateProducerIdsResponse {
                producer_id_start: ids.start,
                producer_id_len: (ids.end - ids.start) as i32,
                ..AllocateProducerIdsResponse::default()
            },
            Err(rejection) => AllocateProducerIdsResponse {
                error_code: rejection.code.0,
                ..AllocateProducerIdsResponse::default()
            },
        }
    }
}

/// Serves a metadata fetch, waiting until there are new records or `max_wait_ms` has passed.
async fn fetch(controller: &RefCell<Controller>, request: &FetchRequest) -> FetchResponse {
    let requested = &request.topics[0].partitions[0];
    let grown = poll_fn(|context| {
        let mut controller = controller.borrow_mut();
        let is_fenced = requested.current_leader_epoch < controller.epoch;
        if is_fenced || controller.end_offset > requested.high_watermark.max(requested.fetch_offset) {
            return Poll::Ready(());
        }
        controller.waiting.push(context.waker().clone());
        Poll::Pending
    });
    // A timeout is not an error: it yields an empty response.
    let _ = with_timeout(Duration::from_millis(request.max_wait_ms.unsigned_abs().into()), grown).await;
    let partition = controller.borrow().read_log(requested);
    let endpoint = NodeEndpoint {
        node_id: NODE_ID,
        host: ADDRESS.ip().to_string(),
        port: ADDRESS.port().into(),
        rack: None,
    };
    FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: Uuid::ONE,
            partitions: vec![partition],
            ..FetchableTopicResponse::default()
        }],
        node_endpoints: vec![endpoint],
        ..FetchResponse::default()
    }
}

fn versions() -> ApiVersionsResponse {
    let row = |key: &ApiKey| {
        let (min_version, max_version) = key.versions();
        ApiVersion { api_key: key.as_i16(), min_version, max_version }
    };
    ApiVersionsResponse { api_keys: SERVED.iter().map(row).collect(), ..ApiVersionsResponse::default() }
}

fn read<M: Message>(body: &mut Reader<'_>, version: i16) -> M {
    M::decode(body, version).unwrap_or_else(|error| panic!("{} {version}: {error}", M::NAME))
}

fn framed<M: Message>(head: &RequestHead<'_>, response: &M) -> Bytes {
    response_frame(head.key, head.version, head.correlation_id, response)
        .expect("the response can be encoded")
}
