//! Probes for the APIs that deliver records to share groups.

use std::net::SocketAddr;

use protocol::messages::describe_activity_request::ShareGroupsQuery;
use protocol::messages::{
    DescribeActivityRequest, DescribeActivityResponse, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
use protocol::records::compression::Codec;
use test_broker::share_consumer::{ShareConsumer, acknowledgement, opening_fetch, set_start_offsets};
use test_support::wire::{Wire, batch_of};

use super::requests::{Probe, probe};

const QUEUE: &str = "deliveries";

pub(crate) fn probes(admin: &mut Wire, address: SocketAddr) -> Vec<Probe> {
    admin.create_topic(QUEUE, 1);
    admin.produce(QUEUE, 0, &batch_of(Codec::None, b"x"));
    let topic = set_start_offsets(admin, QUEUE, &[0]);
    assert_eq!(ShareConsumer::new(Wire::connect(address), QUEUE, "first", topic, 1).fetch(), "0-0#1");
    let fetch = move |_| ShareFetchRequest { max_records: 0, ..opening_fetch(QUEUE, "probe", topic, 1) };
    let acknowledge = move |wire: &mut Wire, caller: u8| {
        let _: ShareFetchResponse = wire.call(2, &fetch(caller));
        let request =
            acknowledgement(&ShareFetchRequest { share_session_epoch: 1, ..fetch(caller) }, Vec::new());
        format!("{:?}", wire.call::<_, ShareAcknowledgeResponse>(2, &request))
    };
    vec![
        probe::<_, ShareFetchResponse>(2, fetch),
        Probe { api: "ShareAcknowledge", send: Box::new(acknowledge) },
        probe::<_, DescribeActivityResponse>(0, |_| DescribeActivityRequest {
            share_groups: Some(ShareGroupsQuery::default()),
            ..Default::default()
        }),
    ]
}
