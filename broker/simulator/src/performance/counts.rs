//! Guards the number of task polls and messages on the path of one record.

use std::collections::BTreeMap;
use std::io;

use protocol::messages::{FetchResponse, ProduceResponse};
use protocol::records::batch::BatchHeader;
use protocol::records::builder::BatchBuilder;
use reactor::host;

use super::device::NVME;
use super::load::STICKY;
use super::*;
use crate::client::Client;
use crate::clients::{create_topic, topic};
use crate::consumer::fetch_request;
use crate::producer::produce_request;

const TOPIC: &str = "counted";
/// Long enough for the broker to become idle.
const PAUSE: Duration = Duration::from_millis(2);

async fn produce(client: &mut Client, partition: i32) -> io::Result<i64> {
    let mut batch = BatchBuilder::new(BatchHeader::default());
    batch.append(host().wall_ms(), None, Some(b"value"), &[]).expect("a small batch");
    let request = produce_request((TOPIC, partition), batch.build().expect("a small batch").into());
    let response: ProduceResponse = client.call(12, &request).await?;
    let outcome = &response.responses[0].partition_responses[0];
    assert_eq!(outcome.error_code, 0);
    host().sleep(PAUSE).await;
    Ok(outcome.base_offset)
}

/// The polls of a record's path, by the number of messages between cores. The minimum leaves out periodic work.
async fn count_polls(machine: Rc<Machine>, is_consumed: bool) -> io::Result<BTreeMap<u64, u64>> {
    let address = SocketAddr::new(host_of(1), 9092);
    let mut producer = Client::connect(address, "producer").await?;
    let mut polls = BTreeMap::new();
    for partition in [0, 1, 0, 1] {
        let mut consumer = Client::connect(address, "consumer").await?;
        let mut offset = produce(&mut producer, partition).await?;
        for _ in 0..6 {
            let before = machine.work();
            if is_consumed {
                consumer.send(12, &fetch_request((TOPIC, partition), offset + 1, 500)).await?;
                host().sleep(PAUSE).await;
            }
            offset = produce(&mut producer, partition).await?;
            if is_consumed {
                let response: FetchResponse = consumer.receive(PAUSE).await?;
                assert_eq!(response.responses[0].partitions[0].high_watermark, offset + 1);
            }
            let work = machine.work().since(&before);
            let least = polls.entry(work.message_ends / 2).or_insert(u64::MAX);
            *least = work.polls.min(*least);
        }
    }
    Ok(polls)
}

#[test]
#[ignore = "slow"]
fn a_record_takes_a_fixed_number_of_polls() {
    let model = Model::start(2, NVME, STICKY);
    let machine = &model.machine;
    run_client(machine, create_topic(SocketAddr::new(host_of(1), 9092), topic(TOPIC, 2, 1, &[])));
    let [produced, consumed] =
        [false, true].map(|it| run_client(machine, count_polls(machine.clone(), it)).unwrap());
    assert_eq!((produced[&0], produced[&2]), (4, 5), "on one core, and across two");
    assert_eq!(
        (consumed[&1], consumed[&2]),
        (6, 7),
        "with a consumer on the core that the producer is not on"
    );
}
