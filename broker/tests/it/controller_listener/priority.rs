//! A node's requests overtake those of clients.

use protocol::messages as m;
use protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use protocol::records::compression::Codec;
use test_support::wire::{Received, Wire, batch_of, decode_response, frame, produce_request};

use super::requests::log_in;
use super::{SingleNode, TIMEOUT};

const PRODUCERS: usize = 400;
const PARTITIONS: i32 = 100;

#[test]
#[ignore = "slow"]
fn a_node_overtakes_the_producers_that_sent_before_it() {
    for reactor in ["auto", "portable"] {
        let settings = format!("reactor = '{reactor}'\n'log.message.timestamp.type' = 'LogAppendTime'");
        let node = SingleNode::start("controller-priority", &settings);
        let mut producers: Vec<_> = (0..PRODUCERS).map(|_| log_in(node.clients, "node")).collect();
        let (mut peer, produce) = (log_in(node.controller, "node"), produce_to_all_partitions());
        producers[0].create_topic("t", PARTITIONS);
        let _: m::ProduceResponse = producers[0].call(9, &produce);
        node.server.while_frozen(|| {
            let produce = frame(9, 0, &produce);
            producers.iter_mut().for_each(|it| it.send(&produce).unwrap());
            peer.send(&frame(1, 0, &describe_quorum())).unwrap();
        });
        // The broker's timestamps show in which order it has handled the requests.
        let quorum: m::DescribeQuorumResponse = receive(&mut peer, 1);
        let handled_ms = quorum.topics[0].partitions[0].current_voters[0].last_caught_up_timestamp;
        let mut overtaken = 0;
        for producer in &mut producers {
            let response: m::ProduceResponse = receive(producer, 9);
            let appended_ms = response.responses[0].partition_responses[0].log_append_time_ms;
            assert!(appended_ms > 0 && handled_ms > 0);
            overtaken += usize::from(appended_ms > handled_ms);
        }
        assert!(overtaken > PRODUCERS / 2, "{reactor}: {overtaken}");
    }
}

fn produce_to_all_partitions() -> m::ProduceRequest {
    let batch = batch_of(Codec::None, b"x");
    let of = |index| produce_request("t", index, Some(&batch), -1);
    let mut request = of(0);
    request.topic_data[0]
        .partition_data
        .extend((1..PARTITIONS).flat_map(|it| of(it).topic_data.remove(0).partition_data));
    request
}

fn describe_quorum() -> m::DescribeQuorumRequest {
    let partitions = vec![PartitionData { partition_index: 0 }];
    m::DescribeQuorumRequest {
        topics: vec![TopicData { topic_name: "__cluster_metadata".to_owned(), partitions }],
    }
}

fn receive<A: m::Message>(wire: &mut Wire, version: i16) -> A {
    let Received::Frame(frame) = wire.receive(TIMEOUT) else { panic!("no response") };
    decode_response(&frame, version).1
}
