//! A stand-in for the KRaft controller quorum: a single node that serves the simulated brokers.
//!
//! Commands that a standalone broker also handles are decided by the same state machine. Broker sessions,
//! failover elections and ISR changes behave as in Apache Kafka's controllers, without eligible leader
//! replicas.

mod elections;
mod operator;
mod service;
mod snapshot;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use cluster::controller::{Command, Controller as Machine, Reply, Settings, UnfenceBroker};
use cluster::metadata::features::{ELIGIBLE_LEADER_REPLICAS, FEATURES, Feature};
use cluster::metadata::{Image, MetadataRecord, Overrides, bootstrap};
use cluster::quota::Mutations;
use protocol::error_code::ErrorCode;
use protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use protocol::records::batch::{BatchHeader, stamp};
use protocol::records::builder::BatchBuilder;
use reactor::host;

use self::snapshot::Snapshot;
use crate::process::Process;
use crate::world::World;

pub(crate) const CLUSTER_ID: &str = "simulated-cluster-0001";
pub(crate) const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 2, 1)), 9093);
const NODE_ID: i32 = 100;
/// Kafka: broker.session.timeout.ms
const SESSION: Duration = Duration::from_secs(3);

pub(crate) struct Controller {
    machine: Machine,
    /// The quorum's leader epoch. Each restart raises it.
    epoch: i32,
    snapshot: Option<Snapshot>,
    /// The metadata log after the snapshot.
    batches: Vec<Batch>,
    end_offset: i64,
    sessions: BTreeMap<i32, Session>,
    /// Per broker, the offset of the last record that removed replicas from it.
    removals: BTreeMap<i32, i64>,
    /// Per topic, the leader epoch that its last unclean election started.
    unclean_epochs: BTreeMap<String, i32>,
    /// Fetches that wait for the log to grow.
    waiting: Vec<Waker>,
    /// The number of forwarded client requests received.
    pub(crate) envelopes: usize,
    /// Kafka 3.x: a broker that registers again before it is fenced keeps its leaderships and their epochs.
    /// Fencing then comes a second late, so that a broker which restarts at once gets there first.
    pub(crate) is_kafka_3: bool,
}

struct Batch {
    epoch: i32,
    end_offset: i64,
    bytes: Bytes,
}

/// A broker's session, as updated by its heartbeats.
#[derive(Clone, Copy, Default)]
struct Session {
    last_heartbeat_ns: u64,
    metadata_offset: i64,
    /// In a controlled shutdown, the metadata offset that all other brokers must reach before this one may
    /// stop.
    shutdown_offset: Option<i64>,
}

impl Controller {
    /// Starts a controller, which serves until its process is killed.
    pub(crate) fn start(world: &World) -> (Rc<Process>, Rc<RefCell<Self>>) {
        let settings = Settings {
            node_id: NODE_ID,
            num_partitions: 1,
            default_replication_factor: 3,
            delete_topic_enable: true,
            statics: Overrides::default(),
        };
        let machine = Machine::new(CLUSTER_ID, settings);
        let this = Self {
            machine,
            envelopes: 0,
            is_kafka_3: false,
            epoch: 0,
            snapshot: None,
            batches: Vec::new(),
            end_offset: 0,
            sessions: BTreeMap::new(),
            removals: BTreeMap::new(),
            unclean_epochs: BTreeMap::new(),
            waiting: Vec::new(),
        };
        let this = Rc::new(RefCell::new(this));
        let process = Self::restart(&this, world);
        let features: Vec<Feature> =
            FEATURES.iter().filter(|it| it.name != ELIGIBLE_LEADER_REPLICAS).copied().collect();
        process.on(0, || this.borrow_mut().append(bootstrap::records(&features)));
        (process, this)
    }

    /// Starts a new process in a new epoch. Kafka: a controller that takes over gives every broker a full
    /// session timeout.
    pub(crate) fn restart(this: &Rc<RefCell<Self>>, world: &World) -> Rc<Process> {
        let mut controller = this.borrow_mut();
        controller.epoch += 1;
        controller.sessions.values_mut().for_each(|session| session.last_heartbeat_ns = world.now_ns());
        let process = Process::start(world, "controller", ADDRESS.ip(), 1, &[]);
        process.spawn(0, service::serve(this.clone()));
        process.spawn(0, service::watch_sessions(this.clone()));
        process
    }

    pub(crate) fn image(&self) -> &Image {
        self.machine.image()
    }

    /// Appends the records as one batch. With a quorum of one, they are committed at once.
    pub(crate) fn append(&mut self, records: Vec<MetadataRecord>) {
        if records.is_empty() {
            return;
        }
        let base_offset = self.end_offset;
        let mut batch = BatchBuilder::new(BatchHeader::default());
        for record in &records {
            tracing::debug!(offset = self.end_offset, ?record, "decided");
            self.machine.apply(record, self.end_offset);
            self.end_offset += 1;
            batch.append(host().wall_ms(), None, Some(&record.to_bytes()), &[]).expect("a small batch");
        }
        let mut batch = batch.build().expect("a small batch");
        stamp(&mut batch, base_offset, self.epoch, None);
        self.batches.push(Batch { epoch: self.epoch, end_offset: self.end_offset, bytes: batch.into() });
        self.waiting.drain(..).for_each(Waker::wake);
    }

    fn decide(&mut self, command: Command) -> Reply {
        let decision = self.machine.decide(command, &mut Mutations::unlimited());
        self.append(decision.records);
        decision.reply
    }

    fn is_due_for_fencing(&self, broker: i32) -> bool {
        !self.has_heartbeat_within(broker, SESSION + Duration::from_secs(self.is_kafka_3.into()))
    }

    fn has_heartbeat_within(&self, broker: i32, time: Duration) -> bool {
        let session = self.sessions.get(&broker);
        session.is_some_and(|it| host().now_ns() - it.last_heartbeat_ns < time.as_nanos() as u64)
    }

    fn register(&mut self, request: BrokerRegistrationRequest) -> BrokerRegistrationResponse {
        let id = request.broker_id;
        let session_is_valid = self.has_heartbeat_within(id, SESSION);
        let command =
            cluster::controller::RegisterBroker { request, epoch: self.end_offset, session_is_valid };
        if let Some(broker) = self.machine.image().brokers.get(&id)
            && !session_is_valid
            && !self.is_kafka_3
            && broker.incarnation_id != command.request.incarnation_id
        {
            self.fence(id);
        }
        let command = cluster::controller::RegisterBroker { epoch: self.end_offset, ..command };
        let Reply::RegisterBroker(registered) = self.decide(Command::RegisterBroker(command)) else {
            unreachable!("the reply matches the command")
        };
        match registered {
            Ok(broker_epoch) => {
                self.sessions
                    .insert(id, Session { last_heartbeat_ns: host().now_ns(), ..Session::default() });
                BrokerRegistrationResponse { broker_epoch, ..BrokerRegistrationResponse::default() }
            }
            Err(rejection) => BrokerRegistrationResponse {
                error_code: rejection.code.0,
                ..BrokerRegistrationResponse::default()
            },
        }
    }

    /// Whether `epoch` is the epoch of the broker's latest registration.
    fn is_current_registration(&self, broker: i32, epoch: i64) -> bool {
        self.machine.image().brokers.get(&broker).is_some_and(|it| it.epoch == epoch)
    }

    fn heartbeat(&mut self, request: &BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        let (id, broker_epoch) = (request.broker_id, request.broker_epoch);
        if !self.is_current_registration(id, broker_epoch) {
            let error_code = ErrorCode::STALE_BROKER_EPOCH.0;
            return BrokerHeartbeatResponse { error_code, ..BrokerHeartbeatResponse::default() };
        }
        let session = self.sessions.entry(id).or_default();
        (session.last_heartbeat_ns, session.metadata_offset) =
            (host().now_ns(), request.current_metadata_offset);
        let is_caught_up = request.current_metadata_offset >= broker_epoch;
        let is_fenced = self.machine.image().brokers[&id].is_fenced;
        if request.want_shut_down {
            self.start_controlled_shutdown(id);
        } else if request.want_fence && !is_fenced {
            self.fence(id);
        } else if !request.want_fence && is_caught_up && is_fenced {
            let ready = UnfenceBroker { broker_id: id, broker_epoch, new_leader_epochs: false };
            self.decide(Command::UnfenceBroker(ready));
        }
        BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced: self.machine.image().brokers[&id].is_fenced,
            should_shut_down: request.want_shut_down && self.may_shut_down(id),
            ..BrokerHeartbeatResponse::default()
        }
    }

    /// Whether all other active brokers have applied the records that moved this broker's leaderships away.
    fn may_shut_down(&self, id: i32) -> bool {
        let Some(shutdown_offset) = self.sessions.get(&id).and_then(|it| it.shutdown_offset) else {
            return false;
        };
        let others = self.machine.image().brokers.values().filter(|it| it.id != id && it.is_active());
        let mut offsets = others.map(|it| self.sessions.get(&it.id).map_or(-1, |it| it.metadata_offset));
        offsets.all(|offset| offset >= shutdown_offset)
    }
}
