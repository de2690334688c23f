//! OffsetCommit (8), versions 2-10.
//!
//! Commits a group's offsets. The response is sent once they are durable. v6: leader epochs (KIP-320). v7:
//! static members (KIP-345). v9: member epochs of the consumer protocol (KIP-848). v10: topics by id.

use std::rc::Rc;

use cluster::access::{Operation, Resource};
use cluster::groups::{Command, Reply as GroupReply};
use protocol::error_code::ErrorCode;
use protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};

use super::{Asker, Caller, GroupQuestion, Reply, Request};
use crate::shard::Shard;
use crate::shard::offsets::{known, merge, refused};

const TOPIC_IDS_FROM: i16 = 10;

type Asking = OffsetCommitRequest;

const QUESTION: GroupQuestion<Asking, Result<OffsetCommitResponse, ErrorCode>> = GroupQuestion {
    command: Command::OffsetCommit,
    answer: |reply| match reply {
        GroupReply::OffsetCommit(answer) => Some(Ok(answer)),
        _ => None,
    },
    refused: Err,
};

pub(crate) fn handle(shard: &Rc<Shard>, caller: &Caller, request: Request<OffsetCommitRequest>) -> Reply {
    let partitions = request.body.topics.iter().map(|topic| topic.partitions.len());
    if let Some(refused) = super::too_many(partitions) {
        return refused;
    }
    let asker = Asker::of(caller, &request);
    let (header, mut asked) = (request.header, request.body);
    let by_id = header.version >= TOPIC_IDS_FROM;
    let rights = shard.rights(caller, header.key);
    let mut answer = OffsetCommitResponse::default();
    if !rights.allow(Operation::Read, Resource::group(&asked.group_id)) {
        let denied = |topic| refused(topic, ErrorCode::GROUP_AUTHORIZATION_FAILED);
        answer.topics.extend(asked.topics.into_iter().map(denied));
        return header.reply(&answer);
    }
    {
        let image = shard.image.borrow();
        let topics = std::mem::take(&mut asked.topics);
        let known =
            topics.into_iter().filter_map(|topic| known(&image, rights, topic, by_id, &mut answer.topics));
        asked.topics = known.collect();
    }
    if asked.topics.is_empty() {
        return header.reply(&answer);
    }
    let (group, failed) = (asked.group_id.clone(), asked.topics.clone());
    let asking = QUESTION.ask(shard, asker, &group, asked);
    Reply::Later(Box::pin(async move {
        let topics = match asking.await {
            Ok(committed) => committed.topics,
            Err(error) => failed.into_iter().map(|topic| refused(topic, error)).collect(),
        };
        merge(&mut answer.topics, topics);
        header.reply(&answer)
    }))
}
