//! ShareAcknowledge (79), versions 1-2.
//!
//! Accepts, releases or rejects records that a share consumer holds (KIP-932), and responds once that is on
//! stable storage. v2: renews locks (KIP-1222).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cluster::share_partition::Acknowledgements;
use protocol::error_code::ErrorCode;
use protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use crate::connections::Caller;
use crate::fetch::sessions::{FINAL_EPOCH, INITIAL_EPOCH};
use crate::placement::PartitionId;
use crate::request::records::endpoint;
use crate::request::share_session::{PartitionAcknowledgements, SessionRequest, error_message};
use crate::request::{Reply, Request, check_partition_count};
use crate::shard::Shard;
use crate::share::sessions::SessionUpdate;

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<ShareAcknowledgeRequest>) -> Reply {
    let (header, body) = (request.header, request.body);
    if let Some(rejection) = check_partition_count(body.topics.iter().map(|topic| topic.partitions.len())) {
        return rejection;
    }
    match SessionRequest::admit(shard, caller, &header, body.group_id.as_deref(), body.member_id.as_deref()) {
        Ok(request) => request.serve(async move |request| {
            header.reply(&acknowledge(request, &body).await.unwrap_or_else(failed))
        }),
        Err(error) => header.reply(&failed(error)),
    }
}

async fn acknowledge(
    request: &SessionRequest,
    body: &ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    let (sessions, epoch) = (&request.shard.share.sessions, body.share_session_epoch);
    if epoch == INITIAL_EPOCH {
        return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
    }
    let session = sessions.update(&request.key, SessionUpdate { epoch, ..SessionUpdate::default() }).await?;
    let results = request.acknowledge(session.id, acknowledgements(body)).await;
    if epoch == FINAL_EPOCH {
        sessions.close(&request.key).await;
    }
    Ok(response(request, results))
}

fn acknowledgements(body: &ShareAcknowledgeRequest) -> PartitionAcknowledgements {
    let partitions =
        body.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
    let parsed = partitions.map(|(topic, partition)| {
        let batches = partition.acknowledgement_batches.iter();
        let batches = batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
        (
            PartitionId { topic, index: partition.partition_index },
            Acknowledgements::parse(batches, body.is_renew_ack),
        )
    });
    parsed.collect()
}

fn response(request: &SessionRequest, results: BTreeMap<PartitionId, ErrorCode>) -> ShareAcknowledgeResponse {
    let (mut topics, mut leaders) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (id, error) in results {
        let hint = request.leader_hint(id, error);
        leaders.extend(hint.map(|it| it.leader_id));
        let leader =
            hint.map(|it| LeaderIdAndEpoch { leader_id: it.leader_id, leader_epoch: it.leader_epoch });
        topics.entry(id.topic).or_default().push(PartitionData {
            partition_index: id.index,
            error_code: error.0,
            error_message: error_message(error).map(str::to_owned),
            current_leader: leader.unwrap_or_default(),
        });
    }
    let image = request.shard.context.image.borrow();
    let nodes =
        leaders.into_iter().filter_map(|id| endpoint(&image, &request.caller, id)).map(|node| NodeEndpoint {
            node_id: node.node_id,
            host: node.host.to_owned(),
            port: node.port,
            rack: node.rack.map(str::to_owned),
        });
    let topic = |(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions };
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: request.lock_duration_ms(),
        responses: topics.into_iter().map(topic).collect(),
        node_endpoints: nodes.collect(),
        ..ShareAcknowledgeResponse::default()
    }
}

fn failed(error: ErrorCode) -> ShareAcknowledgeResponse {
    let error_message = error_message(error).map(str::to_owned);
    ShareAcknowledgeResponse { error_code: error.0, error_message, ..ShareAcknowledgeResponse::default() }
}
