//! A proxy that makes a controller register brokers as Apache Kafka 3.x can: a broker that restarts before it
//! is fenced keeps its leaderships and their epochs.
//!
//! The proxy commits such a registration itself, and then passes the request on. To the controller that is a
//! repeated request of a registered incarnation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::BytesMut;
use cluster::controller::{Controller, RegisterBroker};
use cluster::metadata::MetadataRecord;
use protocol::api_key::ApiKey;
use protocol::frame::{LENGTH_BYTES, RequestHead, frame_len};
use protocol::messages::{BrokerRegistrationRequest, Message};
use protocol::primitives::Reader;
use reactor::{Conn, host};
use storage::disk::Class;

use crate::topology::PROXIED_PORT;

/// Per broker, the number of the last connection that registered it.
type Registrations = RefCell<BTreeMap<i32, u64>>;

/// Serves a controller's advertised address. Runs on its core 0.
pub(crate) async fn serve(advertised: SocketAddr) {
    let listener = host().listen(advertised, 100).expect("the controller listens on another port");
    let registrations = Rc::new(Registrations::default());
    for number in 0.. {
        let Ok(socket) = listener.accept().await else { return };
        let client = host().adopt(socket).expect("the socket is a simulated one");
        let registrations = registrations.clone();
        let proxying = async move {
            let address = SocketAddr::new(advertised.ip(), PROXIED_PORT);
            let Ok(controller) = host().connect(address).await else { return };
            host().spawn(Class::Append, Box::pin(pass_responses(controller.clone(), client.clone())));
            let _ = pass_requests(&*client, &*controller, number, &registrations).await;
            controller.close();
        };
        host().spawn(Class::Append, Box::pin(proxying));
    }
}

async fn pass_responses(controller: Rc<dyn Conn>, client: Rc<dyn Conn>) {
    let mut received = BytesMut::new();
    while controller.read(&mut received).await.is_ok_and(|bytes| bytes > 0) {
        if client.write(&[std::mem::take(&mut received).freeze()]).await.is_err() {
            break;
        }
    }
    client.close();
}

async fn pass_requests(
    client: &dyn Conn,
    controller: &dyn Conn,
    number: u64,
    registrations: &Registrations,
) -> io::Result<()> {
    let mut received = BytesMut::new();
    while client.read(&mut received).await? > 0 {
        while let Some(prefix) = received.first_chunk::<LENGTH_BYTES>() {
            let bytes = LENGTH_BYTES + frame_len(*prefix, usize::MAX).expect("a valid frame length");
            if received.len() < bytes {
                break;
            }
            let frame = received.split_to(bytes).freeze();
            let mut body = Reader::new(&frame[LENGTH_BYTES..]);
            let head = RequestHead::decode(&mut body).expect("a valid request header");
            if head.key == ApiKey::BrokerRegistration {
                let request =
                    BrokerRegistrationRequest::decode(&mut body, head.version).expect("a valid request");
                // Kafka: the session of the running broker keeps out the delayed request of an earlier run.
                if *registrations.borrow_mut().entry(request.broker_id).or_default() <= number {
                    registrations.borrow_mut().insert(request.broker_id, number);
                    let registering = server::simulated::commit(|it, offset| register(it, request, offset));
                    registering.await.map_err(io::Error::other)?;
                }
            }
            controller.write(&[frame]).await?;
        }
    }
    Err(ErrorKind::UnexpectedEof.into())
}

/// The record that replaces an unfenced incarnation, without any change to its partitions.
fn register(controller: &Controller, request: BrokerRegistrationRequest, epoch: i64) -> Vec<MetadataRecord> {
    let previous = controller.image().brokers.get(&request.broker_id);
    if previous.is_none_or(|it| it.is_fenced || it.incarnation_id == request.incarnation_id) {
        return Vec::new();
    }
    let decision = controller.register_broker(&RegisterBroker { request, epoch, session_is_valid: false });
    let registration = decision.records.into_iter().filter_map(|record| match record {
        MetadataRecord::RegisterBroker(mut record) => {
            record.broker_epoch = epoch;
            Some(MetadataRecord::RegisterBroker(record))
        }
        _ => None,
    });
    registration.collect()
}
