//! Resource limits: too many clients, clients that disconnect while waiting, and fewer file descriptors than
//! partitions. The broker waits for the scarce resource and loses nothing.
#![allow(clippy::disallowed_methods, reason = "a test of processes needs processes, files, ports and time")]

#[path = "server/process.rs"]
mod process;
#[path = "start/started.rs"]
mod started;
#[path = "server/wire.rs"]
mod wire;

use std::thread;
use std::time::{Duration, Instant};

use process::Server;
use protocol::error_code::ErrorCode;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    JoinGroupRequest, JoinGroupResponse,
};
use protocol::records::compression::Codec;
use started::{Folder, Started};
use wire::{Heard, Wire, batch_of, fetch_request, frame};

const SOON: Duration = Duration::from_secs(10);
const AT_ONCE: Duration = Duration::from_millis(500);

#[test]
fn connections_over_the_limit_wait_until_others_end() {
    let folder = Folder::new("connections-max");
    let broker = Started::on(&folder, "listeners = 'PLAINTEXT://127.0.0.1:0'\nmax.connections = 5\n");
    let mut crowd: Vec<_> = (0..12).map(|_| Wire::connect(broker.listening()[0])).collect();
    for wire in &mut crowd {
        wire.send(&frame(0, 1, &ApiVersionsRequest::default())).expect("the kernel accepts the bytes");
    }
    let mut waiting = crowd.split_off(5);
    for wire in &mut crowd {
        assert!(matches!(wire.hear(SOON), Heard::Frame(_)));
    }
    assert!(waiting.iter_mut().all(|wire| matches!(wire.hear(AT_ONCE / 5), Heard::Silence)));
    crowd.truncate(2);
    for wire in &mut waiting[..3] {
        assert!(matches!(wire.hear(SOON), Heard::Frame(_)), "waiting connections are served in arrival order");
    }
    assert!(matches!(waiting[3].hear(AT_ONCE), Heard::Silence), "the limit of five is reached again");
}

#[test]
fn one_address_has_no_more_connections_than_it_may() {
    let folder = Folder::new("connections-per-ip");
    let limit = "listeners = 'PLAINTEXT://127.0.0.1:0'\nmax.connections.per.ip = 2\n";
    let broker = Started::on(&folder, limit);
    let mut crowd: Vec<_> = (0..3).map(|_| Wire::connect(broker.listening()[0])).collect();
    let asked = crowd
        .iter_mut()
        .map(|wire| wire.try_ask::<_, ApiVersionsResponse>(0, &ApiVersionsRequest::default()).is_ok());
    assert_eq!(asked.collect::<Vec<_>>(), [true, true, false]);
}

/// This holds however long their requests' timeouts are.
#[test]
fn clients_that_left_are_let_go_within_seconds() {
    let folder = Folder::new("left");
    let settings = "listeners = 'PLAINTEXT://127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\ncores = 2\n";
    let broker = Started::on(&folder, settings);
    let address = broker.listening()[0];
    let mut stays = Wire::connect(address);
    stays.create_topic("t", 2);
    assert_eq!(stays.produce("t", 0, &batch_of(Codec::None, b"x")).error_code, 0);
    let fetch = |index, offset, bytes_min| {
        let mut request = fetch_request("t", index, offset, 1 << 20);
        (request.min_bytes, request.max_wait_ms) = (bytes_min, i32::MAX);
        frame(12, 1, &request)
    };
    let member = join(&mut stays, "g");
    assert_eq!(member.error_code, 0);
    let asked = [
        fetch(0, 1, 1),
        fetch(1, 0, 1),
        fetch(0, 0, i32::MAX),
        // More requests than a connection may have in flight, so the broker does not read up to the EOF.
        fetch(1, 0, 1).repeat(200),
        // This join waits until the other member has rejoined.
        frame(3, 1, &join_request("g")),
    ];
    let leaving: Vec<_> = (0..20)
        .map(|at| {
            let mut wire = Wire::connect(address);
            wire.send(&asked[at % asked.len()]).expect("sent");
            wire
        })
        .collect();
    let open = || broker.connections().iter().sum::<u64>();
    until("all clients are connected", || open() == 21);
    thread::sleep(AT_ONCE);
    drop(leaving);
    until("the closed connections are released", || open() == 1);
}

fn until(what: &str, is_so: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < SOON, "not within {SOON:?}: {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

fn join_request(group: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol { name: "any".to_owned(), ..Default::default() };
    JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

fn join(wire: &mut Wire, group: &str) -> JoinGroupResponse {
    let began = Instant::now();
    loop {
        let answer: JoinGroupResponse = wire.ask(3, &join_request(group));
        if answer.error_code == 0 || began.elapsed() > SOON {
            return answer;
        }
        // FindCoordinator triggers the creation of `__consumer_offsets`.
        let request = FindCoordinatorRequest { key: group.to_owned(), ..Default::default() };
        let _: FindCoordinatorResponse = wire.ask(3, &request);
        thread::sleep(Duration::from_millis(50));
    }
}

/// A broker with the given soft and hard limits on open files.
fn with_open_files(name: &str, soft: usize, hard: usize) -> Server {
    let script = format!("ulimit -Sn {soft} && ulimit -Hn {hard} && exec \"$@\"");
    // With a large backlog the kernel accepts all connections, so the broker has to make them wait.
    let settings = ["--shards", "2", "--set", "socket.listen.backlog.size=4096"];
    Server::start_on(name, &["sh".to_owned(), "-c".to_owned(), script], &settings)
}

#[test]
fn more_partitions_than_the_soft_limit_of_open_files_take_records() {
    let server = with_open_files("soft-limit", 128, 1000);
    let mut wire = Wire::connect(server.address());
    wire.create_topic("many", 200);
    let batch = batch_of(Codec::None, b"x");
    let refused = (0..200).filter(|index| wire.produce("many", *index, &batch).error_code != 0);
    assert_eq!(refused.count(), 0);
}

/// As when the broker's log output goes to a full disk or a closed pipe.
#[test]
fn a_log_that_cannot_be_written_ends_nothing() {
    let mute = ["sh", "-c", "exec \"$@\" > /dev/full 2>&1"].map(str::to_owned);
    let mut server = Server::start_on("mute", &mute, &["--shards", "1"]);
    let mut wire = Wire::connect(server.address());
    wire.create_topic("t", 1);
    assert_eq!(wire.produce("t", 0, &batch_of(Codec::None, b"x")).error_code, 0);
    assert!(server.stop().success());
    server.set_arguments(&["--set", "cores=none"]);
    server.spawn();
    let refused = loop {
        if let Some(status) = server.exit_status() {
            break status;
        }
        thread::sleep(Duration::from_millis(5));
    };
    assert_eq!(refused.code(), Some(2));
}

/// The limit is set by `ulimit -f` or systemd's `LimitFSIZE`.
#[test]
fn a_file_that_may_not_grow_refuses_records_and_nothing_else() {
    const LIMIT_KIB: usize = 4096;
    let script = format!("ulimit -f {LIMIT_KIB} && exec \"$@\"");
    let mut server =
        Server::start_on("file-size", &["bash", "-c", &script].map(str::to_owned), &["--shards", "1"]);
    let mut wire = Wire::connect(server.address());
    wire.create_topic("t", 2);
    let batch = batch_of(Codec::None, &[7; 500_000]);
    let taken = (0..).take_while(|_| wire.produce("t", 0, &batch).error_code == 0).count();
    assert!((4..=LIMIT_KIB * 1024 / batch.len()).contains(&taken), "{taken}");
    assert_eq!(wire.produce("t", 0, &batch).error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    assert_eq!(wire.produce("t", 1, &batch).error_code, 0, "its file is small");
    assert_eq!(wire.fetch("t", 0, 0, 1).high_watermark, taken as i64);
    assert!(server.stop().success());
}

#[test]
fn a_crowd_of_clients_leaves_logs_their_files() {
    const CROWD: usize = 400;
    let mut server = with_open_files("crowd", 300, 300);
    let mut wire = Wire::connect(server.address());
    wire.create_topic("t", 20);
    let mut crowd: Vec<_> = (0..CROWD).filter_map(|_| Wire::try_connect(server.address()).ok()).collect();
    for wire in &mut crowd {
        wire.send(&frame(0, 1, &ApiVersionsRequest::default())).expect("the kernel accepts the bytes");
    }
    let is_served = |wire: &mut Wire| matches!(wire.hear(Duration::from_millis(20)), Heard::Frame(_));
    let served = crowd.iter_mut().map(is_served).filter(|is_served| *is_served).count();
    assert!((150..250).contains(&served), "{served} of {CROWD}");
    for index in 0..20 {
        assert_eq!(wire.produce("t", index, &batch_of(Codec::None, b"x")).error_code, 0, "partition {index}");
    }
    drop(crowd);
    let _: ApiVersionsResponse = Wire::connect(server.address()).ask(0, &ApiVersionsRequest::default());
    assert!(server.stop().success());
}
