//! Asks brokers about a silent one, on connections of its own, because the client's may be in use.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::messages::metadata_request::MetadataRequestTopic;
use protocol::messages::{FindCoordinatorResponse, Message, MetadataRequest, MetadataResponse};

use super::roster::{Answer, Question};
use super::{BlockingConnection, address_of};
use crate::admin::groups::FIND_ONE_MAX;
use crate::settings::ClientSettings;

const TIMEOUT: Duration = Duration::from_secs(1);
/// How long a replaced broker gets to show that it still runs.
const LIVENESS_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Witnesses {
    settings: ClientSettings,
    connections: BTreeMap<String, BlockingConnection>,
}

impl Witnesses {
    pub(super) fn new(settings: ClientSettings) -> Self {
        Self { settings, connections: BTreeMap::new() }
    }

    /// `None` unless the witness responds promptly.
    pub(super) fn ask(&mut self, witness: &str, question: &Question<'_>) -> Option<Answer> {
        let topics = question
            .partition
            .iter()
            .map(|(name, _)| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            // Old versions have only the default, which is harmless without a topic.
            allow_auto_topic_creation: question.partition.is_none(),
            ..Default::default()
        };
        let metadata: MetadataResponse = self.request(witness, &request, i16::MAX)?;
        let listed: Vec<_> = metadata.brokers.iter().map(|it| address_of(&it.host, it.port)).collect();
        let leader = question.partition.as_ref().and_then(|(_, index)| leader_of(&metadata, *index));
        let is_other = |address: String| address != question.silent;
        let is_replaced = listed.iter().any(|it| it == question.silent)
            && (leader.is_some_and(is_other) || self.coordinator(witness, question).is_some_and(is_other))
            && (question.is_opening || !self.is_running(question.silent));
        (!listed.is_empty()).then_some(Answer { listed, is_replaced })
    }

    fn coordinator(&mut self, witness: &str, question: &Question<'_>) -> Option<String> {
        let found: FindCoordinatorResponse =
            self.request(witness, question.coordinated.as_ref()?, FIND_ONE_MAX)?;
        (found.error_code == 0).then(|| address_of(&found.host, found.port))
    }

    /// A broker that runs redirects its clients by itself, and the slow request may be about something else.
    fn is_running(&self, address: &str) -> bool {
        BlockingConnection::connect(address, LIVENESS_TIMEOUT, LIVENESS_TIMEOUT, &self.settings, None)
            .is_ok_and(|mut it| it.negotiate().is_ok())
    }

    fn request<Q: Message, A: Message>(&mut self, address: &str, request: &Q, version_max: i16) -> Option<A> {
        let mut connection = match self.connections.remove(address) {
            Some(connection) => connection,
            None => BlockingConnection::open(address, TIMEOUT, TIMEOUT, &self.settings, None).ok()?,
        };
        let pending = connection.send(request, version_max).ok()?;
        let response = connection.receive(&pending).ok()?;
        self.connections.insert(address.to_owned(), connection);
        Some(response)
    }
}

fn leader_of(metadata: &MetadataResponse, index: i32) -> Option<String> {
    let partition = metadata.topics.first()?.partitions.iter().find(|it| it.partition_index == index)?;
    let leader = metadata.brokers.iter().find(|it| it.node_id == partition.leader_id)?;
    Some(address_of(&leader.host, leader.port))
}
