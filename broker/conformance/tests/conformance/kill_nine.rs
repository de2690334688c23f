//! The broker is repeatedly killed with SIGKILL while producers run at full speed. Afterwards every
//! acknowledged record must be there, once and in order.
//!
//! `test_broker::kill_schedule` describes how to repeat or prolong a run.

mod ledger;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use protocol::records::batch::batches;
use protocol::records::compression::Decompressor;
use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use storage::disk::memory::Random;
use test_broker::kill_schedule::{self, sleep_between_ms};
use test_broker::server::Server;
use test_support::isolation::run_alone;
use test_support::prerequisites::skip;
use test_support::wire::Wire;

use self::ledger::{Ledger, Payload};
use crate::librdkafka;

const TOPIC: &str = "endures";
const PARTITIONS: i32 = 8;
const CODECS: [&str; 4] = ["none", "lz4", "zstd", "snappy"];
const ROUNDS: u64 = 20;

/// The test fails if nothing is acknowledged for this long.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
const FETCH_BYTES: i32 = 8 << 20;

#[test]
fn acknowledged_records_survive_kills_on_the_portable_reactor() {
    run_alone();
    let server = Server::start("kill-nine-portable", &["--shards", "2", "--set", "reactor=portable"]);
    acknowledged_records_survive_kills(server, Duration::ZERO);
}

#[test]
fn acknowledged_records_survive_kills_on_the_default_reactor() {
    run_alone();
    let server = Server::start("kill-nine-auto", &["--shards", "2"]);
    if server.output().contains("portable") {
        return skip("this host supports only the portable reactor, which has its own test");
    }
    acknowledged_records_survive_kills(server, Duration::ZERO);
}

#[test]
fn acknowledged_records_survive_kills_while_their_logs_move_between_disks() {
    run_alone();
    let settings = ["--shards", "2", "--set", "log.segment.bytes=1048576"];
    let mut server = Server::start("kill-nine-moving", &settings);
    server.kill();
    std::fs::remove_dir_all(server.data()).expect("the test's directory");
    let disks = ["a", "b"].map(|name| server.data().with_file_name(name));
    let dirs = format!("log.dirs={},{}", disks[0].display(), disks[1].display());
    server.set_arguments(&[&settings[..], &["--set", &dirs]].concat());
    server.start_again();
    let (address, stopping) = (server.address(), Arc::new(AtomicBool::new(false)));
    let moving = {
        let stopping = stopping.clone();
        thread::spawn(move || keep_moving(address, &disks, &stopping))
    };
    // Produce slowly enough that many moves complete between two kills. The final check also reads while logs
    // move.
    acknowledged_records_survive_kills(server, Duration::from_millis(2));
    stopping.store(true, Ordering::Relaxed);
    let moved = moving.join().expect("the moving thread");
    println!("{moved} logs were seen in another directory than before");
    assert!(moved > PARTITIONS as usize, "logs hardly moved: {moved}");
}

/// Moves logs back and forth between the directories. Returns how many completed moves it observed.
fn keep_moving(address: SocketAddr, disks: &[PathBuf; 2], stopping: &AtomicBool) -> usize {
    let mut random = Random::new(kill_schedule::seed());
    let (mut moved, mut last_disk) = (0, vec![None; PARTITIONS as usize]);
    while !stopping.load(Ordering::Relaxed) {
        sleep_between_ms(&mut random, 1, 40);
        let (index, disk) =
            ((random.any() % PARTITIONS as u64) as i32, &disks[usize::from(random.one_in(2))]);
        let topic = AlterReplicaLogDirTopic { name: TOPIC.to_owned(), partitions: vec![index] };
        let dir = AlterReplicaLogDir { path: disk.display().to_string(), topics: vec![topic] };
        let request = AlterReplicaLogDirsRequest { dirs: vec![dir] };
        // The broker may be down.
        if let Ok(mut wire) = Wire::try_connect(address) {
            let _ = wire.try_call::<_, AlterReplicaLogDirsResponse>(2, &request);
        }
        for (index, last_disk) in last_disk.iter_mut().enumerate() {
            let current_disk = disks.iter().position(|disk| disk.join(format!("{TOPIC}-{index}")).exists());
            if current_disk.is_some() && current_disk != *last_disk {
                moved += usize::from(last_disk.is_some());
                *last_disk = current_disk;
            }
        }
    }
    moved
}

/// Each producer waits for `pause` after each record.
fn acknowledged_records_survive_kills(mut server: Server, pause: Duration) {
    let rounds = kill_schedule::rounds(ROUNDS);
    let seed = kill_schedule::seed();
    println!("seed {seed}, {rounds} rounds");
    let mut random = Random::new(seed);
    Wire::connect(server.address()).create_topic(TOPIC, PARTITIONS);

    let acked = Arc::new(AtomicU64::new(0));
    let stopping = Arc::new(AtomicBool::new(false));
    let producers: Vec<_> = CODECS
        .iter()
        .enumerate()
        .map(|(number, codec)| {
            let producer = ProducerThread {
                number: number as u32,
                codec,
                pause,
                bootstrap: server.bootstrap(),
                random: Random::new(random.any()),
                acked: acked.clone(),
                stopping: stopping.clone(),
            };
            thread::spawn(move || producer.run())
        })
        .collect();

    until_acked(&mut server, &acked, 0);
    let mut restarts: Vec<_> = (0..rounds).map(|_| round(&mut server, &acked, &mut random)).collect();
    stopping.store(true, Ordering::Relaxed);
    let ledgers = finished(producers);

    let found = check(&server, &ledgers);
    restarts.sort_unstable();
    let (median, longest) = (restarts[restarts.len() / 2], restarts[restarts.len() - 1]);
    let acked: u64 = ledgers.iter().map(Ledger::acked).sum();
    println!(
        "{acked} records acknowledged, {found} found; restart to first acknowledgement: median {median:?}, longest {longest:?}"
    );
    assert!(acked > 1000, "the producers hardly produced: {acked}");
}

/// Lets the broker work, kills it and restarts it. Returns the time until the next acknowledgement.
fn round(server: &mut Server, acked: &AtomicU64, random: &mut Random) -> Duration {
    sleep_between_ms(random, 50, 800);
    server.assert_alive();
    server.kill();
    // Let the producers receive earlier acknowledgements.
    sleep_between_ms(random, 50, 200);
    if random.one_in(4) {
        // Kill it again during startup or recovery.
        server.spawn();
        sleep_between_ms(random, 0, 150);
        server.kill();
    }
    let before = acked.load(Ordering::Relaxed);
    let started = Instant::now();
    server.spawn();
    until_acked(server, acked, before);
    started.elapsed()
}

fn until_acked(server: &mut Server, acked: &AtomicU64, before: u64) {
    let started = Instant::now();
    while acked.load(Ordering::Relaxed) == before {
        server.assert_alive();
        assert!(started.elapsed() < ACK_TIMEOUT, "nothing is acknowledged any more");
        thread::sleep(Duration::from_millis(1));
    }
}

/// One producer on a thread of its own.
struct ProducerThread {
    number: u32,
    codec: &'static str,
    pause: Duration,
    bootstrap: String,
    random: Random,
    acked: Arc<AtomicU64>,
    stopping: Arc<AtomicBool>,
}

impl ProducerThread {
    fn run(mut self) -> Ledger {
        let ledger = Ledger::new(self.number, PARTITIONS, self.acked.clone());
        let producer: BaseProducer<Ledger> = self.config().create_with_context(ledger).expect("a producer");
        let mut bytes = Vec::new();
        while !self.stopping.load(Ordering::Relaxed) {
            let index = self.random.below(PARTITIONS as u64) as i32;
            let ledger = producer.client().context();
            let sequence = ledger.next(index);
            Payload { producer: self.number, index, sequence }.write(&mut self.random, &mut bytes);
            loop {
                let opaque = Ledger::opaque(index, sequence);
                let record: BaseRecord<'_, (), [u8], usize> =
                    BaseRecord::with_opaque_to(TOPIC, opaque).partition(index).payload(&bytes);
                match producer.send(record) {
                    Ok(()) => break,
                    Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                        librdkafka::poll_after(&producer, Duration::from_millis(1));
                    }
                    Err((error, _)) => panic!("producer {}: {error}", self.number),
                }
            }
            ledger.sent(index);
            librdkafka::poll_after(&producer, self.pause);
        }
        producer.flush(FLUSH_TIMEOUT).expect("every record gets a delivery report");
        let fatal = producer.client().fatal_error();
        assert!(fatal.is_none(), "producer {} gave up: {fatal:?}", self.number);
        producer.client().context().take()
    }

    fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &self.bootstrap)
            .set("enable.idempotence", "true")
            .set("acks", "all")
            .set("compression.type", self.codec)
            .set("linger.ms", "2")
            .set("queue.buffering.max.messages", "4000")
            .set("queue.buffering.max.kbytes", "16384")
            .set("message.timeout.ms", "120000")
            .set("retry.backoff.ms", "20")
            .set("retry.backoff.max.ms", "50")
            .set("reconnect.backoff.ms", "20")
            .set("reconnect.backoff.max.ms", "50");
        config
    }
}

fn finished(producers: Vec<JoinHandle<Ledger>>) -> Vec<Ledger> {
    producers.into_iter().map(|producer| producer.join().expect("a producer that finished")).collect()
}

/// Reads everything and compares it with the producers' acknowledgements. Returns the number of records.
fn check(server: &Server, ledgers: &[Ledger]) -> u64 {
    let mut wire = Wire::connect(server.address());
    let mut decompressor = Decompressor::new();
    let mut found = 0;
    for index in 0..PARTITIONS {
        let mut next_sequences = vec![0; ledgers.len()];
        let mut next_offset = 0;
        loop {
            let response = wire.fetch(TOPIC, index, next_offset, FETCH_BYTES);
            assert_eq!(response.error_code, 0, "fetch of {TOPIC}-{index} at {next_offset}");
            if next_offset == response.high_watermark {
                break;
            }
            for batch in batches(&response.records.expect("there is more")) {
                let batch = batch.expect("a valid batch");
                batch.verify_crc().expect("the batch has a valid CRC");
                assert_eq!(batch.base_offset(), next_offset, "offsets of {TOPIC}-{index} have no gaps");
                next_offset = batch.next_offset();
                for record in batch.records(&mut decompressor, usize::MAX).expect("the records decompress") {
                    let payload = Payload::read(record.expect("a record that reads").value.expect("a value"));
                    assert_eq!(payload.index, index, "in the partition it was sent to");
                    let ledger = &ledgers[payload.producer as usize];
                    ledger.check_found(payload, &mut next_sequences[payload.producer as usize]);
                    found += 1;
                }
            }
        }
        for (ledger, next) in ledgers.iter().zip(next_sequences) {
            ledger.check_end(index, next);
        }
    }
    found
}
