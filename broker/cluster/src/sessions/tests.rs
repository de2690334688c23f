use core::net::SocketAddr;

use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::broker_registration_request::{Feature, Listener};
use protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, PartitionRecord, TopicRecord};

use super::*;
use crate::controller::{Command, Controller, RegisterBroker, Reply, Settings};
use crate::metadata::{MetadataRecord, Overrides, bootstrap, features};
use crate::quota::Mutations;

const TIMEOUT_MS: i64 = 9000;
const TOPIC: Uuid = Uuid([7; 16]);

/// An active controller with the serving brokers 1, 2 and 3. Broker 1 leads a partition that all replicate.
/// A broker's heartbeat connection has the number of its id.
struct Cluster {
    controller: Controller,
    sessions: BrokerSessions,
    role: ControllerRole,
    now_ms: i64,
    /// How probes end, by broker id. All others are accepted.
    outcomes: BTreeMap<i32, ProbeOutcome>,
    /// The time and the broker of each probe, and of each fencing.
    probes: Vec<(i64, i32)>,
    fencings: Vec<(i64, i32, Failure)>,
}

impl Cluster {
    fn new(fast_failover: bool) -> Self {
        let settings = Settings {
            node_id: 1,
            num_partitions: 1,
            default_replication_factor: Some(1),
            delete_topic_enable: true,
            statics: Overrides::default(),
        };
        let mut cluster = Self {
            controller: Controller::new("cluster", settings),
            sessions: BrokerSessions::new(TIMEOUT_MS, fast_failover, Uptime(0)),
            role: ControllerRole { active_epoch: Some(1), local_broker: None },
            now_ms: 0,
            outcomes: BTreeMap::new(),
            probes: Vec::new(),
            fencings: Vec::new(),
        };
        cluster.commit(bootstrap::records(features::FEATURES));
        for id in 1..=3 {
            cluster.register(id, &dirs(id)).unwrap();
            assert!(!cluster.heartbeat(id).is_fenced);
        }
        let partition = PartitionRecord {
            topic_id: TOPIC,
            replicas: vec![1, 2, 3],
            isr: vec![1, 2, 3],
            leader: 1,
            directories: (1..=3).map(|id| dirs(id)[0]).collect(),
            ..PartitionRecord::default()
        };
        let topic = TopicRecord { name: "orders".to_owned(), topic_id: TOPIC };
        cluster.commit(vec![MetadataRecord::Topic(topic), MetadataRecord::Partition(partition)]);
        cluster
    }

    /// Lets the controller find the brokers' listeners.
    fn probed() -> Self {
        let mut cluster = Self::new(true);
        cluster.run_until(1000);
        assert_eq!(std::mem::take(&mut cluster.probes), [(0, 1), (0, 2), (0, 3)]);
        cluster
    }

    fn update(&mut self) {
        self.sessions.update(self.controller.image(), self.role, Uptime(self.now_ms));
    }

    fn commit(&mut self, records: Vec<MetadataRecord>) {
        for record in records {
            self.controller.apply(&record, self.controller.image().offset + 1);
        }
        self.update();
    }

    fn decide(&mut self, command: Command) -> Reply {
        let decision = self.controller.decide(command, &mut Mutations::unlimited());
        self.commit(decision.records);
        decision.reply
    }

    /// Registers a new incarnation.
    fn register(&mut self, id: i32, log_dirs: &[Uuid]) -> Result<i64, ErrorCode> {
        let epoch = self.controller.image().offset + 1;
        let feature = |it: &features::Feature| Feature {
            name: it.name.to_owned(),
            min_supported_version: it.min,
            max_supported_version: it.max,
        };
        let listener = |(name, host, security_protocol): (&str, &str, i16)| Listener {
            name: name.to_owned(),
            host: host.to_owned(),
            port: 9092,
            security_protocol,
        };
        let listeners = [("LOCAL", "127.0.0.1", 0), ("TLS", "broker", 1), ("INTERNAL", "broker", 0)];
        let request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: "cluster".to_owned(),
            incarnation_id: Uuid::from_u64_pair(1, epoch.unsigned_abs()),
            listeners: listeners.map(listener).into(),
            features: features::supported().map(feature).collect(),
            log_dirs: log_dirs.to_vec(),
            ..BrokerRegistrationRequest::default()
        };
        if self.sessions.awaited_broker(self.controller.image(), &request).is_some() {
            return Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION);
        }
        let session_is_valid = self.sessions.is_id_in_use(self.controller.image(), &request);
        match self.decide(Command::RegisterMember(RegisterBroker { request, epoch, session_is_valid })) {
            Reply::RegisterMember(result) => result.map_err(|rejection| rejection.code),
            other => panic!("{other:?}"),
        }
    }

    /// The heartbeat of a broker that is caught up and wants to serve.
    fn request(&self, id: i32) -> BrokerHeartbeatRequest {
        let image = self.controller.image();
        BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: image.brokers[&id].epoch,
            current_metadata_offset: image.offset,
            ..BrokerHeartbeatRequest::default()
        }
    }

    /// Also returns the number of commands.
    fn send(
        &mut self,
        request: &BrokerHeartbeatRequest,
    ) -> Result<(BrokerHeartbeatResponse, usize), ErrorCode> {
        self.update();
        let connection = request.broker_id.unsigned_abs().into();
        let mut transition = self.sessions.heartbeat(&self.controller, request, connection)?;
        let commands = std::mem::take(&mut transition.commands).into_iter().map(|it| self.decide(it)).count();
        Ok((self.sessions.respond(self.controller.image(), request, &transition)?, commands))
    }

    fn heartbeat(&mut self, id: i32) -> BrokerHeartbeatResponse {
        self.send(&self.request(id)).unwrap().0
    }

    fn may_shut_down(&mut self, id: i32) -> bool {
        let request = BrokerHeartbeatRequest { want_shut_down: true, ..self.request(id) };
        self.send(&request).unwrap().0.should_shut_down
    }

    /// Acts at every deadline, as the controller's driver does.
    fn run_until(&mut self, end_ms: i64) {
        loop {
            self.update();
            for probe in self.sessions.take_probes(self.controller.image()) {
                let id = probe.broker.broker_id;
                let accepted = ProbeOutcome::Accepted(address(id));
                self.probes.push((self.now_ms, id));
                self.sessions.record_probe(&probe, self.outcomes.get(&id).copied().unwrap_or(accepted));
            }
            while let Some((broker, failure)) = self.sessions.failed_broker(self.controller.image()) {
                self.fencings.push((self.now_ms, broker.broker_id, failure));
                self.decide(Command::FenceBroker(broker));
            }
            if self.now_ms == end_ms {
                return;
            }
            let next_ms = self.sessions.deadline().map_or(end_ms, |deadline| deadline.0.min(end_ms));
            assert!(next_ms > self.now_ms, "the driver would spin");
            self.now_ms = next_ms;
        }
    }

    /// Runs with a heartbeat of each of these brokers every second.
    fn run_with_heartbeats(&mut self, ids: &[i32], end_ms: i64) {
        while self.now_ms < end_ms {
            ids.iter().for_each(|id| _ = self.heartbeat(*id));
            self.run_until(end_ms.min(self.now_ms + 1000));
        }
    }

    /// Replaces the controller with one that has received no heartbeat.
    fn lose_power(&mut self) {
        self.outcomes = (1..=3).map(|id| (id, ProbeOutcome::Refused)).collect();
        self.sessions = BrokerSessions::new(TIMEOUT_MS, true, Uptime(self.now_ms));
        self.update();
    }

    fn leader(&self) -> i32 {
        self.controller.image().topics.by_id(TOPIC).unwrap().partitions()[0].leader
    }
}

fn dirs(id: i32) -> [Uuid; 2] {
    [1, 2].map(|number| Uuid::from_u64_pair(id.unsigned_abs().into(), number))
}

fn address(id: i32) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9000 + id as u16))
}

#[test]
fn heartbeats_follow_kafkas_state_machine() {
    // The broker, its state and its request; whether it is then fenced and may shut down; the commands.
    let cases = [
        (2, "fenced", "", (false, false), 1),
        (2, "fenced", "behind", (true, false), 0),
        (2, "fenced", "fence", (true, false), 0),
        (2, "fenced", "behind, shut down", (true, true), 0),
        (2, "unfenced", "", (false, false), 0),
        (2, "unfenced", "behind", (false, false), 0),
        (2, "unfenced", "fence", (true, false), 1),
        (2, "unfenced", "shut down", (true, true), 1),
        (1, "unfenced", "shut down", (false, false), 1),
        (1, "unfenced", "fence, shut down", (true, true), 1),
    ];
    for (id, state, wants, expected, expected_commands) in cases {
        let mut cluster = Cluster::new(true);
        let mut request = BrokerHeartbeatRequest { want_fence: state == "fenced", ..cluster.request(id) };
        cluster.send(&request).unwrap();
        (request.want_fence, request.want_shut_down) = (wants.contains("fence"), wants.contains("shut down"));
        request.current_metadata_offset = request.broker_epoch - i64::from(wants.contains("behind"));
        let (response, commands) = cluster.send(&request).unwrap();
        let actual = ((response.is_fenced, response.should_shut_down), commands, response.is_caught_up);
        assert_eq!(actual, (expected, expected_commands, !wants.contains("behind")), "{id} {state}: {wants}");
    }
}

#[test]
fn rejected_heartbeats_renew_nothing() {
    let mut cluster = Cluster::probed();
    let request = cluster.request(3);
    for (broker_id, step) in [(3, -1), (3, 1), (4, 0)] {
        let stale = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch: request.broker_epoch + step,
            ..request.clone()
        };
        assert_eq!(cluster.send(&stale), Err(ErrorCode::STALE_BROKER_EPOCH));
    }
    cluster.run_with_heartbeats(&[1, 2], 20_000);
    assert_eq!(cluster.fencings, [(TIMEOUT_MS, 3, Failure::SessionExpired)]);
    cluster.role.active_epoch = None;
    assert_eq!(cluster.send(&request), Err(ErrorCode::NOT_CONTROLLER));
    assert_eq!(cluster.sessions.deadline(), None, "a standby has nothing to time");
}

#[test]
fn frozen_broker_is_fenced_when_its_session_expires_and_returns_in_the_same_epoch() {
    let mut cluster = Cluster::probed();
    cluster.heartbeat(1);
    cluster.run_with_heartbeats(&[2, 3], 20_000);
    assert_eq!(cluster.fencings, [(1000 + TIMEOUT_MS, 1, Failure::SessionExpired)]);
    assert_eq!((cluster.leader(), cluster.probes.len()), (2, 0));
    assert!(!cluster.heartbeat(1).is_fenced);
}

#[test]
fn heartbeat_that_waits_for_a_decision_has_renewed_the_session() {
    let mut cluster = Cluster::probed();
    cluster.run_with_heartbeats(&[2, 3], 8000);
    let request = BrokerHeartbeatRequest { want_shut_down: true, ..cluster.request(1) };
    assert_eq!(cluster.sessions.heartbeat(&cluster.controller, &request, 1).unwrap().commands.len(), 1);
    cluster.run_with_heartbeats(&[2, 3], 20_000);
    assert_eq!(cluster.fencings, [(8000 + TIMEOUT_MS, 1, Failure::SessionExpired)]);
}

#[test]
fn stall_of_the_controller_counts_until_it_is_a_pause() {
    let mut cluster = Cluster::probed();
    cluster.now_ms = 61_000;
    cluster.run_until(61_500);
    cluster.run_with_heartbeats(&[1, 2], 80_000);
    let left_ms = TIMEOUT_MS - 1000 - TIMEOUT_MS / TICKS_PER_TIMEOUT - 200;
    assert_eq!(cluster.fencings, [(61_000 + left_ms, 3, Failure::SessionExpired)]);
}

#[test]
fn killed_broker_is_fenced_at_the_first_refusal() {
    let mut cluster = Cluster::probed();
    assert!(!cluster.sessions.connection_closed(77));
    assert!(cluster.sessions.connection_closed(1));
    cluster.run_until(1020);
    cluster.outcomes.insert(1, ProbeOutcome::Refused);
    cluster.run_until(5000);
    assert_eq!(cluster.probes, [(1000, 1), (1005, 1), (1015, 1), (1035, 1)]);
    assert_eq!((cluster.leader(), cluster.fencings), (2, vec![(1035, 1, Failure::Down)]));
}

#[test]
fn dropped_connection_and_timeouts_prove_nothing() {
    let mut cluster = Cluster::probed();
    cluster.outcomes.insert(2, ProbeOutcome::Inconclusive);
    [1, 2].into_iter().for_each(|connection| _ = cluster.sessions.connection_closed(connection));
    cluster.run_until(3000);
    cluster.probes.clear();
    cluster.run_with_heartbeats(&[1, 3], 20_000);
    assert!(cluster.probes.iter().all(|(_, id)| *id == 2), "a heartbeat ends the suspicion");
    assert_eq!(cluster.fencings, [(TIMEOUT_MS, 2, Failure::SessionExpired)]);
}

#[test]
fn refusal_is_ignored_after_a_heartbeat_or_a_new_registration() {
    for restarts in [false, true] {
        let mut cluster = Cluster::probed();
        cluster.sessions.connection_closed(1);
        let probes = cluster.sessions.take_probes(cluster.controller.image());
        assert_eq!(probes[0].target, ProbeTarget::Address(address(1)));
        if restarts {
            cluster.register(1, &dirs(1)).unwrap();
        }
        cluster.heartbeat(1);
        if restarts {
            cluster.sessions.connection_closed(1);
        }
        cluster.sessions.record_probe(&probes[0], ProbeOutcome::Refused);
        assert_eq!(cluster.sessions.failed_broker(cluster.controller.image()), None);
    }
}

#[test]
fn listener_that_has_not_opened_yet_proves_nothing() {
    let mut cluster = Cluster::new(true);
    cluster.outcomes.insert(1, ProbeOutcome::Refused);
    cluster.sessions.connection_closed(1);
    cluster.run_until(500);
    cluster.outcomes.clear();
    cluster.run_until(636);
    assert_eq!((cluster.probes.last(), cluster.fencings.len()), (Some(&(635, 1)), 0));
    cluster.outcomes.insert(1, ProbeOutcome::Refused);
    cluster.run_until(2000);
    assert_eq!(cluster.fencings, [(640, 1, Failure::Down)]);
}

#[test]
fn registered_endpoints_are_tried_without_loopback() {
    let mut cluster = Cluster::new(true);
    let probes = cluster.sessions.take_probes(cluster.controller.image());
    let ProbeTarget::Endpoints(endpoints) = &probes[0].target else { panic!("{probes:?}") };
    assert_eq!(endpoints.iter().map(|it| &*it.listener).collect::<Vec<_>>(), ["INTERNAL", "TLS"]);
    assert_eq!(cluster.sessions.take_probes(cluster.controller.image()), [], "one probe at a time");
}

#[test]
fn new_controller_fences_the_broker_that_died_with_its_predecessor() {
    let mut cluster = Cluster::new(true);
    cluster.role.active_epoch = None;
    cluster.run_until(60_000);
    assert_eq!(cluster.probes, [(0, 1), (0, 2), (0, 3)]);
    cluster.outcomes.insert(1, ProbeOutcome::Refused);
    cluster.role.active_epoch = Some(2);
    cluster.run_until(60_100);
    cluster.run_with_heartbeats(&[2], 80_000);
    let expired = (60_000 + TIMEOUT_MS, 3, Failure::SessionExpired);
    assert_eq!(cluster.fencings, [(60_000, 1, Failure::Down), expired]);
}

#[test]
fn restarted_broker_registers_at_once_and_an_impostor_does_not() {
    let (mut cluster, duplicate) = (Cluster::probed(), Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION));
    assert_eq!(cluster.register(1, &dirs(1)), duplicate, "a copy of the directories of a live broker");
    cluster.sessions.connection_closed(1);
    assert_eq!(cluster.register(1, &dirs(9)), duplicate);
    cluster.register(1, &dirs(1)[1..]).unwrap();
    assert_eq!(cluster.leader(), 2);
    cluster.register(1, &dirs(9)).expect("no session starts before the first heartbeat");
    cluster.outcomes.insert(2, ProbeOutcome::Refused);
    cluster.sessions.connection_closed(2);
    cluster.run_until(1001);
    cluster.register(2, &dirs(8)).expect("the previous incarnation is known to be gone");
}

#[test]
fn after_a_power_loss_the_broker_that_stays_down_leaves_the_isr_first() {
    for (lost, returned) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        let mut cluster = Cluster::new(true);
        cluster.lose_power();
        for id in returned {
            assert_eq!(cluster.register(id, &dirs(id)), Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION));
        }
        cluster.register(lost, &dirs(9)).expect_err("a new disk is no restart");
        cluster.run_until(TIMEOUT_MS);
        assert_eq!(cluster.fencings[0], (TIMEOUT_MS, lost, Failure::SessionExpired));
        for id in returned {
            cluster.register(id, &dirs(id)).unwrap();
            cluster.heartbeat(id);
        }
        assert_eq!(cluster.leader(), returned[1]);
    }
}

#[test]
fn after_a_power_loss_nobody_waits_once_all_brokers_are_accounted_for() {
    let mut cluster = Cluster::new(true);
    cluster.lose_power();
    cluster.heartbeat(3);
    cluster.register(1, &dirs(1)).expect_err("broker 2 is missing");
    cluster.register(2, &dirs(2)).unwrap();
    cluster.register(1, &dirs(1)).unwrap();
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn without_fast_failover_only_sessions_count() {
    let mut cluster = Cluster::new(false);
    cluster.outcomes.insert(1, ProbeOutcome::Refused);
    cluster.sessions.connection_closed(1);
    assert_eq!(cluster.register(1, &dirs(1)), Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION));
    cluster.run_with_heartbeats(&[2, 3], TIMEOUT_MS);
    assert_eq!(
        (cluster.probes.len(), &*cluster.fencings),
        (0, &[(TIMEOUT_MS, 1, Failure::SessionExpired)][..])
    );
    cluster.register(1, &dirs(1)).unwrap();
}

#[test]
fn controlled_shutdown_waits_until_all_active_brokers_know_the_new_leaders() {
    let mut cluster = Cluster::probed();
    let behind = cluster.request(3);
    assert!(!cluster.may_shut_down(1));
    assert_eq!(cluster.leader(), 2);
    cluster.heartbeat(2);
    cluster.send(&behind).unwrap();
    assert!(!cluster.may_shut_down(1));
    cluster.heartbeat(3);
    assert!(cluster.may_shut_down(1));
    assert!(cluster.may_shut_down(1), "the response may have been lost");
    cluster.register(1, &dirs(9)).expect("the session has ended");
}

#[test]
fn controlled_shutdown_does_not_wait_for_fenced_or_leaving_brokers() {
    let mut cluster = Cluster::probed();
    assert!(!cluster.may_shut_down(1) && !cluster.may_shut_down(2));
    assert_eq!(cluster.leader(), 3);
    cluster.send(&BrokerHeartbeatRequest { want_fence: true, ..cluster.request(3) }).unwrap();
    assert!(cluster.may_shut_down(1) && cluster.may_shut_down(2));
    assert!(cluster.heartbeat(1).is_fenced, "only a new registration ends a controlled shutdown");
}

#[test]
fn offline_and_cordoned_directories_are_recorded_once() {
    let (mut cluster, [failed, other]) = (Cluster::new(true), dirs(1));
    let (offline_log_dirs, cordoned_log_dirs) = (vec![failed], Some(vec![other]));
    let request = BrokerHeartbeatRequest { offline_log_dirs, cordoned_log_dirs, ..cluster.request(1) };
    assert_eq!([(); 2].map(|()| cluster.send(&request).unwrap().1), [2, 0]);
    let broker = &cluster.controller.image().brokers[&1];
    assert_eq!((&*broker.log_dirs, broker.has_uncordoned_dir(), cluster.leader()), (&[other][..], false, 2));
}

#[test]
fn broker_of_a_single_node_gets_a_session_only_when_the_node_grows() {
    let mut cluster = Cluster::new(true);
    [2, 3].into_iter().for_each(|id| _ = cluster.decide(Command::UnregisterBroker(id)));
    cluster.role = ControllerRole { active_epoch: Some(2), local_broker: Some(1) };
    cluster.run_until(60_000);
    assert_eq!((cluster.sessions.deadline(), cluster.probes.len()), (None, 0));
    assert_eq!(cluster.register(1, &dirs(1)), Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION));
    cluster.role.local_broker = None;
    cluster.run_until(80_000);
    assert_eq!(cluster.fencings, [(60_000 + TIMEOUT_MS, 1, Failure::SessionExpired)]);
}
