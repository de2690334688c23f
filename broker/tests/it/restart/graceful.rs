//! SIGTERM, once and twice.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::thread;
use std::time::Duration;

use protocol::messages::ProduceResponse;
use protocol::records::batch::batches;
use protocol::records::compression::{Codec, Decompressor};
use test_broker::server::Server;
use test_support::polling::wait_until;
use test_support::wire::{Received, Wire, batch_of, decode_response, fetch_request, frame, produce_request};

const TOPIC: &str = "stops";
const PRODUCERS: i32 = 4;
/// The number of requests that a producer has in flight.
const IN_FLIGHT: usize = 5;
const CLEAN_MARKER: &str = ".kafka_cleanshutdown";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Producers run until they are disconnected. The shutdown is clean, and all acknowledged records are there
/// after the restart.
pub(crate) fn under_load(mut server: Server) {
    let address = server.address();
    Wire::connect(address).create_topic(TOPIC, PRODUCERS);
    let producers: Vec<_> =
        (0..PRODUCERS).map(|index| thread::spawn(move || produce_until_closed(address, index))).collect();
    let mut wire = Wire::connect(address);
    wait_until(TIMEOUT, "all producers are at work", || {
        (0..PRODUCERS).all(|index| wire.fetch(TOPIC, index, 0, 1).high_watermark > 10 * IN_FLIGHT as i64)
    });
    let status = server.stop();
    assert!(status.success(), "a requested shutdown must exit successfully: {status}");
    let acknowledged: Vec<_> = producers
        .into_iter()
        .map(|producer| producer.join().expect("the producer thread finishes"))
        .collect();
    assert!(acknowledged.iter().all(|count| *count > 0), "something was acknowledged: {acknowledged:?}");
    for file in [CLEAN_MARKER, "recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
        assert!(server.data().join(file).exists(), "{file} is left by a clean stop");
    }
    server.start_again();
    assert!(!server.data().join(CLEAN_MARKER).exists(), "a start must remove the clean shutdown marker");
    let mut wire = Wire::connect(address);
    for (index, count) in acknowledged.into_iter().enumerate() {
        check_numbers(&mut wire, TOPIC, index as i32, count);
    }
}

/// Produces consecutive numbers until the connection is closed, and returns how many were acknowledged.
/// Acknowledgements must be in order, and no batch may be rejected.
fn produce_until_closed(address: SocketAddr, index: i32) -> u64 {
    let mut wire = Wire::connect(address);
    let (mut sent, mut acknowledged) = (0u64, 0);
    loop {
        while sent < acknowledged + IN_FLIGHT as u64 {
            let batch = batch_of(Codec::None, &sent.to_be_bytes());
            let request = frame(9, sent as i32, &produce_request(TOPIC, index, Some(&batch), -1));
            if wire.send(&request).is_err() {
                break;
            }
            sent += 1;
        }
        let Received::Frame(body) = wire.receive(TIMEOUT) else { return acknowledged };
        let (correlation_id, response) = decode_response::<ProduceResponse>(&body, 9);
        assert_eq!(correlation_id, acknowledged as i32);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, 0, "{:?}", partition.error_message);
        acknowledged += 1;
    }
}

/// Checks that the partition holds the numbers from 0 to at least `acknowledged`, each once.
pub(crate) fn check_numbers(wire: &mut Wire, topic: &str, index: i32, acknowledged: u64) {
    let mut decompressor = Decompressor::new();
    let mut next = 0u64;
    loop {
        let fetched = wire.fetch(topic, index, next as i64, 1 << 20);
        assert_eq!(fetched.error_code, 0);
        if fetched.high_watermark == next as i64 {
            break;
        }
        for batch in batches(&fetched.records.expect("there is more")) {
            for record in batch.expect("a batch").records(&mut decompressor, 1 << 20).expect("records") {
                let value = record.expect("a record").value.expect("a value").to_vec();
                assert_eq!(value, next.to_be_bytes(), "{topic}-{index}: once and in order");
                next += 1;
            }
        }
    }
    assert!(next >= acknowledged, "{topic}-{index}: {next} found, {acknowledged} acknowledged");
}

pub(crate) fn with_a_waiting_consumer(mut server: Server) {
    let mut wire = Wire::connect(server.address());
    wire.create_topic(TOPIC, 1);
    let mut waiting = fetch_request(TOPIC, 0, 0, 1 << 20);
    (waiting.max_wait_ms, waiting.min_bytes) = (i32::MAX, 1);
    wire.send(&frame(12, 1, &waiting)).expect("sent");
    wait_until(TIMEOUT, "the fetch waits", || server.sum("millstream_fetches_waiting") > 0);
    let status = server.stop();
    assert!(status.success(), "{status}");
    // A shutdown that waited for the fetch would give up, and close the connection without a response.
    assert!(matches!(wire.receive(TIMEOUT), Received::Frame(_)));
}

/// A client that does not read its response delays the first shutdown.
pub(crate) fn twice(mut server: Server) {
    let mut wire = Wire::connect(server.address());
    wire.create_topic(TOPIC, 1);
    let batch = batch_of(Codec::None, &vec![7; 1_000_000]);
    for _ in 0..20 {
        assert_eq!(wire.produce(TOPIC, 0, &batch).error_code, 0);
    }
    let mut non_reading = TcpStream::connect(server.address()).unwrap();
    non_reading.set_read_timeout(Some(TIMEOUT)).unwrap();
    // Fetch the newest records, which are returned at once in one response that exceeds the socket buffers.
    let request = fetch_request(TOPIC, 0, 8, i32::MAX);
    non_reading.write_all(&frame(12, 1, &request)).expect("sent");
    non_reading.peek(&mut [0]).expect("the response begins");
    server.request_stop();
    wait_until(TIMEOUT, "the shutdown begins", || server.log().contains("a second signal stops at once"));
    thread::sleep(Duration::from_millis(500));
    server.assert_alive();
    let status = server.stop();
    assert!(!server.log().contains("shutdown did not complete"), "the timeout ended it, not the signal");
    assert_eq!((status.code(), status.signal()), (Some(143), None), "as a shell reports SIGTERM");
    server.start_again();
    let fetched = Wire::connect(server.address()).fetch(TOPIC, 0, 0, 1);
    assert_eq!(fetched.high_watermark, 20, "acknowledged records survive a forced exit");
}
