//! What a start prints and opens: actual ports for port 0, per-core listeners, and the lock that allows one
//! broker per directory.

use std::fs::File;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;

use protocol::messages::{
    DescribeActivityRequest, DescribeActivityResponse, DescribeClusterRequest, DescribeClusterResponse,
    MetadataRequest, MetadataResponse,
};
use protocol::records::compression::Codec;
use rustix::fs::{Advice, fadvise};
use test_broker::commands::{binary, command, run};
use test_broker::http::Http;
use test_broker::server::{Server, expect_refusal};
use test_support::isolation::run_alone;
use test_support::prerequisites::skip;
use test_support::test_dir::TestDir;
use test_support::wire::{Wire, batch_of};

const OWN_LISTENER: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
listener.security.protocol.map = 'PLAINTEXT:PLAINTEXT,OWN:PLAINTEXT'
http_listen = '127.0.0.1:0'
[[core]]
[[core]]
listener = 'OWN://127.0.0.1:0'
";

#[test]
fn an_unoptimized_broker_says_so_everywhere() {
    let mut broker = Server::start("unoptimized", &[]);
    let is_optimized = Http::of(&mut broker).json("/v1/session")["is_optimized"].as_bool().unwrap();
    if std::env::var_os("MILLSTREAM_BIN").is_none() {
        assert_eq!(is_optimized, server::version::IS_OPTIMIZED);
    }
    let activity: DescribeActivityResponse =
        Wire::connect(broker.address()).call(0, &DescribeActivityRequest::default());
    for text in [run(&["--version"], b"").out, broker.banner(), activity.version] {
        assert_eq!(text.contains(" (unoptimized)"), !is_optimized, "{text}");
    }
}

#[test]
fn ephemeral_ports_are_advertised() {
    let directory = TestDir::new("free-ports");
    let ports = check_ports(&Server::with_config(&directory, OWN_LISTENER));
    // After a restart, the registration has the new ports.
    assert_eq!(check_ports(&Server::with_config(&directory, OWN_LISTENER)).len(), ports.len());
}

/// Checks that each listener advertises its own port to its clients.
fn check_ports(broker: &Server) -> Vec<u16> {
    let listening = broker.listening();
    assert_eq!(listening.len(), 2, "{}", broker.banner());
    for address in &listening {
        let mut wire = Wire::connect(*address);
        let metadata: MetadataResponse = wire.call(12, &MetadataRequest::default());
        let brokers: Vec<_> = metadata.brokers.iter().map(|it| (it.host.as_str(), it.port)).collect();
        assert_eq!(brokers, [("127.0.0.1", i32::from(address.port()))]);
        let cluster: DescribeClusterResponse =
            wire.call(1, &DescribeClusterRequest { endpoint_type: 1, ..DescribeClusterRequest::default() });
        let brokers: Vec<_> = cluster.brokers.iter().map(|it| (it.host.as_str(), it.port)).collect();
        assert_eq!(brokers, [("127.0.0.1", i32::from(address.port()))]);
    }
    let first = format!("kcat -P -b {} ", listening[0]);
    assert!(broker.banner().contains(&first), "{}", broker.banner());
    listening.iter().map(SocketAddr::port).collect()
}

#[test]
fn a_per_core_listener_is_served_by_its_core() {
    let directory = TestDir::new("own-listener");
    let broker = Server::with_config(&directory, OWN_LISTENER);
    let listening = broker.listening();
    assert!(broker.banner().contains("(OWN, core 1 alone)"), "{}", broker.banner());
    let metadata = |wire: &mut Wire| -> MetadataResponse { wire.call(12, &MetadataRequest::default()) };
    let mut own: Vec<_> = (0..5).map(|_| Wire::connect(listening[1])).collect();
    own.iter_mut().for_each(|wire| assert_eq!(metadata(wire).brokers.len(), 1));
    assert_eq!(broker.connections(), [0, 5]);
    // Connections on the shared listener are assigned so as to restore the balance.
    let mut balanced: Vec<_> = (0..5).map(|_| Wire::connect(listening[0])).collect();
    balanced.iter_mut().for_each(|wire| assert_eq!(metadata(wire).brokers.len(), 1));
    assert_eq!(broker.connections(), [5, 5]);
}

#[test]
fn a_listener_without_a_host_is_reached_by_both_families() {
    let directory = TestDir::new("no-host");
    let broker = Server::with_config(&directory, "listeners = 'PLAINTEXT://:0'\n");
    let [address] = broker.listening()[..] else { panic!("one listener: {}", broker.banner()) };
    let here: &[&str] = if TcpListener::bind("[::1]:0").is_ok() {
        &["127.0.0.1", "::1"]
    } else {
        skip("this host has no IPv6");
        &["127.0.0.1"]
    };
    for host in here {
        let mut wire = Wire::connect(SocketAddr::new(host.parse().expect("an address"), address.port()));
        let metadata: MetadataResponse = wire.call(12, &MetadataRequest::default());
        assert_eq!(metadata.brokers.len(), 1, "by {host}");
    }
}

/// A script that waits for the next broker's port would otherwise get a connection that nobody serves.
#[test]
fn a_killed_broker_accepts_no_connections() {
    let directory = TestDir::new("killed-ports");
    // No other test listens on this address, so none can take over a port.
    let settings =
        format!("rest_listen = '127.0.0.1:0'\nschema_registry_listen = '127.0.0.1:0'{OWN_LISTENER}")
            .replace("127.0.0.1", "127.0.0.77");
    for _ in 0..3 {
        let mut broker = Server::with_config(&directory, &settings);
        let mut addresses: Vec<SocketAddr> =
            broker.banner().split([' ', '/', ',', '\n']).filter_map(|word| word.parse().ok()).collect();
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 5, "{}", broker.banner());
        broker.kill();
        addresses.retain(|address| TcpStream::connect(address).is_ok());
        assert!(addresses.is_empty(), "{addresses:?}");
    }
}

#[test]
fn metrics_are_served_as_openmetrics() {
    let directory = TestDir::new("metrics");
    let broker = Server::with_config(&directory, OWN_LISTENER);
    let mut wire = Wire::connect(broker.listening()[0]);
    wire.create_topic("t", 2);
    for index in [0, 1] {
        assert_eq!(wire.produce("t", index, &batch_of(Codec::None, b"x")).error_code, 0);
    }
    let (head, body) = broker.metrics();
    let head = head.to_lowercase();
    assert!(
        head.contains("content-type: application/openmetrics-text; version=1.0.0; charset=utf-8"),
        "{head}"
    );
    assert!(body.ends_with("\n# EOF\n"), "{body}");
    // Adjacent partitions are on different cores, and each core wrote once.
    for line in [
        "millstream_flush_batches_count{core=\"0\"} 1\n",
        "millstream_flush_batches_count{core=\"1\"} 1\n",
        "millstream_flush_bytes_sum{core=\"0\"} 4096.0\n",
        "millstream_requests_total{core=\"0\",request=\"Produce\"} 2\n",
        "millstream_disk_transfers_waiting{core=\"1\"} 0\n",
        "millstream_mailbox_jobs{core=\"0\"} ",
        "millstream_received_bytes_total{core=\"0\"} ",
    ] {
        assert!(body.contains(line), "no {line} in {body}");
    }
}

#[test]
fn an_idle_broker_is_small_and_its_partitions_cost_little() {
    const PARTITIONS: i32 = 5000;
    run_alone();
    let directory = TestDir::new("small");
    let settings = "listeners = 'PLAINTEXT://127.0.0.1:0'\n";
    let broker = Server::prepare_config(&uncached_binary(&directory), &directory, settings).started();
    let mut wire = Wire::connect(broker.listening()[0]);
    wire.create_topic("one", 1);
    let idle = broker.resident_bytes();
    let allocated_kib = (broker.anonymous_bytes() >> 10) - relocated_kib(&broker);
    assert!(allocated_kib <= 5632, "{allocated_kib} KiB of heap and stacks when idle");
    // The rest is the executable, of which the second tier's build, with its assertions, maps 10 MiB more.
    let idle_mib_max = if broker.output().to_lowercase().contains("unoptimized") {
        75
    } else if env!("BUILD_PROFILE") == "debug" {
        50
    } else {
        40
    };
    assert!(idle <= idle_mib_max << 20, "{} MiB when idle", idle >> 20);
    wire.create_topic("many", PARTITIONS);
    let entries = std::fs::read_dir(broker.data()).unwrap().count();
    assert!(entries < 100, "{entries} files and directories: an unused partition needs none");
    let each = broker.resident_bytes().saturating_sub(idle) / PARTITIONS as u64;
    assert!(each <= 4096, "{each} bytes per empty partition");
}

/// A copy of the binary that is not in the page cache, as after a boot. A cached file can be in large folios,
/// which are mapped whole, so the resident size would vary by 20 MiB with how the file was last read.
fn uncached_binary(directory: &TestDir) -> PathBuf {
    let path = directory.join("millstream");
    // If this process wrote it, another thread's child could inherit the open file and make `exec` fail.
    assert!(command("cp").arg(binary()).arg(&path).status().unwrap().success());
    let file = File::open(&path).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    path
}

/// The anonymous pages of read-only mappings, which the loader has written. They depend on the compiler.
fn relocated_kib(broker: &Server) -> u64 {
    let smaps = std::fs::read_to_string(format!("/proc/{}/smaps", broker.pid())).unwrap();
    let field = |name: &'static str| smaps.lines().filter_map(move |line| line.strip_prefix(name));
    let anonymous_kib =
        field("Anonymous:").map(|it| it.trim_end_matches("kB").trim().parse::<u64>().unwrap());
    anonymous_kib.zip(field("VmFlags:")).filter(|(_, flags)| !flags.contains(" wr")).map(|(kib, _)| kib).sum()
}

#[test]
fn leader_epochs_rise_only_where_records_may_be_gone() {
    let directory = TestDir::new("epochs");
    let settings =
        |durability| format!("listeners = 'PLAINTEXT://127.0.0.1:0'\ndurability = '{durability}'\n");
    let epochs = |broker: &Server| -> Vec<i32> {
        let metadata: MetadataResponse = Wire::connect(broker.listening()[0])
            .call(12, &MetadataRequest { topics: None, ..Default::default() });
        metadata.topics[0].partitions.iter().map(|partition| partition.leader_epoch).collect()
    };
    let broker = Server::with_config(&directory, &settings("written"));
    let mut wire = Wire::connect(broker.listening()[0]);
    wire.create_topic("t", 3);
    assert_eq!(wire.produce("t", 0, &batch_of(Codec::None, b"x")).error_code, 0);
    assert_eq!(epochs(&broker), [0; 3]);
    broker.shut_down();
    let broker = Server::with_config(&directory, &settings("written"));
    assert_eq!(epochs(&broker), [0; 3], "a clean shutdown has synced everything");
    drop(broker);
    let broker = Server::with_config(&directory, &settings("written"));
    assert_eq!(epochs(&broker), [1; 3], "killed");
    drop(broker);
    let broker = Server::with_config(&directory, &settings("synced"));
    assert_eq!(epochs(&broker), [2; 3], "the previous run's durability setting counts, not this run's");
    let mut wire = Wire::connect(broker.listening()[0]);
    assert_eq!(wire.produce("t", 0, &batch_of(Codec::None, b"y")).base_offset, 1);
    assert_eq!(wire.fetch("t", 0, 0, 1 << 20).high_watermark, 2);
    drop(broker);
    let broker = Server::with_config(&directory, &settings("synced"));
    assert_eq!(epochs(&broker), [2; 3], "killed, but no record can be lost");
}

#[test]
fn a_second_broker_on_a_directory_is_refused_with_the_first_pid() {
    let directory = TestDir::new("one-broker");
    let settings = "listeners = 'PLAINTEXT://127.0.0.1:0'\n";
    let broker = Server::with_config(&directory, settings);
    let output = expect_refusal(&directory, settings);
    assert!(output.contains(&format!("another broker runs on it, as process {}", broker.pid())), "{output}");
    assert!(output.contains(directory.data().to_str().expect("a name in UTF-8")), "{output}");
    drop(broker);
    drop(Server::with_config(&directory, settings));
}

#[test]
fn the_banner_describes_the_environment() {
    let directory = TestDir::new("banner");
    let broker = Server::with_config(
        &directory,
        "listeners = 'PLAINTEXT://127.0.0.1:0'\ncores = 2\nreactor = 'portable'\n",
    );
    let output = &broker.banner();
    let line = |start: &str| {
        let found = output.lines().find(|line| line.trim_start().starts_with(start));
        found.unwrap_or_else(|| panic!("no line `{start}` in {output}"))
    };
    assert!(line("reactor ").contains("portable (epoll), cores: 2, not pinned: as configured"), "{output}");
    let host_line = line("machine ");
    for part in ["Linux ", "allowed CPUs: ", "memory: ", " GiB"] {
        assert!(host_line.contains(part), "{host_line}");
    }
    let data = line("data ");
    assert!(data.contains(directory.data().to_str().expect("a name in UTF-8")), "{data}");
    assert!(data.contains("irect I/O") || data.contains("DIRECT I/O"), "{data}");
    line("io_uring ");
    line("memlock ");
    line("listening 127.0.0.1:");
    line("Try:  echo hello | kcat -P -b 127.0.0.1:");
    assert!(broker.log().contains("running without io_uring"), "why it is slower: {}", broker.log());
}
