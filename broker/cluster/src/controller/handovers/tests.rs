use protocol::ids::Uuid;
use protocol::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::*;
use crate::controller::Settings;
use crate::metadata::features::FEATURES;
use crate::metadata::{Overrides, bootstrap};

const BROKER_2: BrokerEpoch = BrokerEpoch { broker_id: 2, broker_epoch: 7 };

fn apply(controller: &mut Controller, records: impl IntoIterator<Item = MetadataRecord>) {
    for record in records {
        controller.replay(&record, controller.image().offset + 1).unwrap();
    }
}

/// Topics of these sizes, whose partitions broker 2 leads in place of broker 1. Every tenth lacks broker 1.
fn cluster(sizes: &[i32]) -> Controller {
    let settings = Settings {
        node_id: 1,
        num_partitions: 1,
        default_replication_factor: Some(1),
        delete_topic_enable: true,
        statics: Overrides::default(),
    };
    let mut controller = Controller::new("cluster", settings);
    apply(&mut controller, bootstrap::records(FEATURES));
    let broker =
        |broker_id| RegisterBrokerRecord { broker_id, broker_epoch: 7, fenced: false, ..Default::default() };
    apply(&mut controller, [1, 2].map(broker).map(MetadataRecord::RegisterBroker));
    for (number, size) in (1..).zip(sizes) {
        let topic_id = Uuid::from_u64_pair(7, number);
        let partition = |partition_id| PartitionRecord {
            topic_id,
            partition_id,
            replicas: vec![1, 2],
            isr: if partition_id % 10 == 9 { vec![2] } else { vec![1, 2] },
            leader: 2,
            ..Default::default()
        };
        apply(&mut controller, [MetadataRecord::Topic(TopicRecord { name: format!("t{number}"), topic_id })]);
        apply(&mut controller, (0..*size).map(partition).map(MetadataRecord::Partition));
    }
    controller
}

fn count_planned(controller: &Controller, records: &[MetadataRecord]) -> usize {
    controller.planned_handovers(records).get(&2).map_or(0, Vec::len)
}

#[test]
fn an_election_in_steps_has_the_response_of_one_at_once() {
    let named = |topic: &str, partitions| TopicPartitions { topic: topic.to_owned(), partitions };
    let listed = vec![named("t1", (0..1500).collect()), named("t1", vec![0, 9999]), named("none", vec![])];
    for (topic_partitions, expected) in [(None, &[900, 900, 90][..]), (Some(listed), &[900, 450])] {
        let mut controller = cluster(&[1500, 600]);
        let request = ElectLeadersRequest { topic_partitions, ..Default::default() };
        let at_once = controller.elect_leaders(&request).reply;
        let mut election = SteppedElection::of(&request, controller.image()).unwrap();
        let mut planned = Vec::new();
        while let Some(step) = election.next_step() {
            let Decision { records, reply } = controller.elect_leaders(&step);
            planned.push(count_planned(&controller, &records));
            apply(&mut controller, records);
            election.record(reply);
        }
        assert_eq!(planned, expected);
        assert_eq!(election.finish(), at_once);
    }
}

#[test]
fn a_shutdown_hands_over_in_steps_what_has_a_successor_and_a_fencing_waits_for_nothing() {
    let mut controller = cluster(&[1500]);
    assert_eq!(count_planned(&controller, &controller.fence_broker(&BROKER_2).records), 0);
    for expected in [(0, true), (1000, true), (350, false)] {
        let Decision { records, reply } = controller.hand_over_some(&BROKER_2);
        assert_eq!((count_planned(&controller, &records), reply), expected);
        apply(&mut controller, records);
    }
    assert_eq!(controller.image().topics.led_by(2), 150);
}

#[test]
fn a_shutdown_leaves_the_isrs_in_steps() {
    let mut controller = cluster(&[1500]);
    for expected in [(1, true), (1000, true), (350, false)] {
        let Decision { records, reply } =
            controller.hand_over_some(&BrokerEpoch { broker_id: 1, ..BROKER_2 });
        assert_eq!((records.len(), reply), expected);
        apply(&mut controller, records);
    }
    assert_eq!(controller.remove_from_isrs(1).count(), 0);
}
