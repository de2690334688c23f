//! Unmodified third-party clients against the real binary: librdkafka and the pure Rust rskafka. Both read
//! back, byte for byte, what either produces. Runs once on each reactor.

mod pure_rust;

use std::thread;

use test_broker::server::Server;
use test_broker::test_records;
use test_support::prerequisites::skip;

use crate::librdkafka;

#[test]
fn clients_on_the_portable_reactor() {
    check(Server::start("clients-portable", &["--shards", "2", "--set", "reactor=portable"]));
}

#[test]
fn clients_on_the_default_reactor() {
    let server = Server::start("clients-auto", &["--shards", "2"]);
    if server.output().contains("portable") {
        return skip("this host supports only the portable reactor, which has its own test");
    }
    check(server);
}

fn check(mut server: Server) {
    let bootstrap = &server.bootstrap();
    // Run the checks in parallel, because clients spend most of their time waiting.
    let checks: [fn(&str); 6] = [
        librdkafka::offsets_by_position_and_timestamp,
        librdkafka::large_records_round_trip,
        librdkafka::many_partitions_fill_evenly,
        librdkafka::deleted_topics_are_gone,
        pure_rust::records_round_trip_between_clients,
        pure_rust::records_are_deleted_up_to_an_offset,
    ];
    thread::scope(|scope| {
        for check in checks {
            scope.spawn(move || check(bootstrap));
        }
        for codec in test_records::CODECS {
            librdkafka::records_round_trip(bootstrap, codec);
        }
    });
    survives_a_stop(&mut server);
}

/// A clean shutdown keeps all topics and records.
fn survives_a_stop(server: &mut Server) {
    let bootstrap = server.bootstrap();
    librdkafka::create(&bootstrap, "stopped", 3, &[]);
    let all = test_records::varied(3, 50);
    librdkafka::produce(&bootstrap, "stopped", "lz4", &all);
    let status = server.stop();
    assert!(status.success(), "a requested shutdown must exit successfully: {status}");
    server.start_again();
    test_records::assert_same(&librdkafka::consume(&bootstrap, "stopped", &all), &all);
}
