//! Share groups while an operator moves their state or lowers their feature.

use std::time::Duration;

use protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use test_broker::server::Server;
use test_broker::share_consumer::{ACCEPT, REJECT, ShareConsumer, set_start_offsets};
use test_support::polling::wait_until;
use test_support::test_dir::TestDir;
use test_support::wire::Wire;

const SETTINGS: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0'
http_listen = '127.0.0.1:0'
'offsets.topic.num.partitions' = 1
'share.coordinator.state.topic.num.partitions' = 1
'group.share.record.lock.duration.ms' = 60000
";
const JOBS: &str = "jobs";
const TIMEOUT: Duration = Duration::from_secs(60);

fn holding_ten_records(broker: &Server) -> ShareConsumer {
    let mut wire = Wire::connect(broker.address());
    wire.create_topic(JOBS, 1);
    broker.stdout_of(&["produce", JOBS], &"job\n".repeat(10));
    let topic = set_start_offsets(&mut wire, JOBS, &[0]);
    let mut consumer = ShareConsumer::new(wire, JOBS, "a", topic, 1);
    assert_eq!(consumer.fetch(), "0-9#1");
    consumer
}

#[test]
fn acknowledgements_survive_moves_of_their_log_between_directories() {
    let dir = TestDir::new("share-state-moves");
    let log_dirs = ["a", "b"].map(|name| dir.join(name));
    let settings = format!("{SETTINGS}'log.dirs' = '{},{}'", log_dirs[0].display(), log_dirs[1].display());
    let mut broker = Server::with_config(&dir, &settings);
    let mut consumer = holding_ten_records(&broker);
    for (offset, log_dir) in [1, 3, 5].into_iter().zip(log_dirs.iter().cycle()) {
        let topics =
            vec![AlterReplicaLogDirTopic { name: "__share_group_state".to_owned(), partitions: vec![0] }];
        let dirs = vec![AlterReplicaLogDir { path: log_dir.display().to_string(), topics }];
        let response: AlterReplicaLogDirsResponse =
            consumer.wire.call(2, &AlterReplicaLogDirsRequest { dirs });
        assert_eq!(response.results[0].partitions[0].error_code, 0);
        consumer.acknowledge(offset, offset, &[ACCEPT]);
        wait_until(TIMEOUT, "the log has moved", || log_dir.join("__share_group_state-0").exists());
        consumer.acknowledge(offset + 1, offset + 1, &[ACCEPT]);
    }
    broker.kill();
    broker.start_again();
    (consumer.wire, consumer.request.share_session_epoch) = (Wire::connect(broker.address()), 0);
    assert_eq!(consumer.fetch(), "0-0#1 7-9#1");
}

#[test]
fn dead_letters_that_a_downgrade_disables_are_counted() {
    let broker = Server::with_config(&TestDir::new("share-downgrade"), SETTINGS);
    for command in [
        "cluster features upgrade --feature share.version=2",
        "config set group jobs errors.deadletterqueue.topic.name=dlq.jobs",
        "cluster features downgrade --feature share.version=1",
    ] {
        broker.stdout_of(&Vec::from_iter(command.split(' ')), "");
    }
    holding_ten_records(&broker).acknowledge(0, 2, &[REJECT, ACCEPT, REJECT]);
    assert_eq!(broker.sum("millstream_share_dead_letter_failures_total"), 2);
}
