//! Topics that are created, configured and deleted while faults happen. No acknowledged change may be lost.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;

use cluster::metadata::{Image, ResourceKind};
use protocol::error_code::ErrorCode;
use protocol::ids::Uuid;
use protocol::messages::delete_topics_request::DeleteTopicState;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use crate::clients::topic;
use crate::operator::request;

/// What was acknowledged, by the number of the topic.
#[derive(Default)]
pub(crate) struct TopicChanges(RefCell<Vec<TopicState>>);

/// A topic is identified by its id, because a delayed request may create another one with the same name.
#[derive(Clone, Copy, Debug)]
enum TopicState {
    /// A creation or deletion got no response.
    Unknown,
    Created(Uuid),
    Configured(Uuid),
    Deleted(Uuid),
}

const SETTING: (&str, &str) = ("retention.ms", "-1");
const TIMEOUT_MS: i32 = 2000;

impl TopicChanges {
    /// Creates a topic, configures it and optionally deletes it. `at` is a broker or a controller.
    pub(crate) async fn run(self: Rc<Self>, at: SocketAddr, replicas: i16, deletes: bool) -> Option<()> {
        let number = self.0.borrow().len();
        self.0.borrow_mut().push(TopicState::Unknown);
        let set = |state| self.0.borrow_mut()[number] = state;
        let name = name_of(number);

        let topics = vec![topic(&name, 1, replicas, &[])];
        let creation = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let created = request::<_, CreateTopicsResponse>(at, 7, creation).await?.topics.remove(0);
        succeeded(created.error_code)?;
        let topic_id = created.topic_id;
        set(TopicState::Created(topic_id));

        let change = config_request(ResourceKind::Topic, &name, &[SETTING]);
        succeeded(
            request::<_, IncrementalAlterConfigsResponse>(at, 1, change).await?.responses[0].error_code,
        )?;
        set(TopicState::Configured(topic_id));

        if deletes {
            set(TopicState::Unknown);
            let topics = vec![DeleteTopicState { name: None, topic_id }];
            let deletion = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
            succeeded(request::<_, DeleteTopicsResponse>(at, 6, deletion).await?.responses[0].error_code)?;
            set(TopicState::Deleted(topic_id));
        }
        Some(())
    }

    pub(crate) fn check(&self, image: &Image) {
        for (number, state) in self.0.borrow().iter().enumerate() {
            let (name, exists) = (name_of(number), |id| image.topics.by_id(id).is_some());
            let is_configured = image.configs.of(ResourceKind::Topic, &name).and_then(|it| it.get(SETTING.0))
                == Some(SETTING.1);
            let holds = match *state {
                TopicState::Unknown => true,
                TopicState::Created(id) => exists(id),
                TopicState::Configured(id) => exists(id) && is_configured,
                TopicState::Deleted(id) => !exists(id),
            };
            assert!(holds, "an acknowledged change of {name} is lost: {state:?}");
        }
    }
}

pub(crate) fn config_request(
    kind: ResourceKind,
    name: &str,
    settings: &[(&str, &str)],
) -> IncrementalAlterConfigsRequest {
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: 0,
        value: Some((*value).to_owned()),
    };
    let (resource_name, configs) = (name.to_owned(), settings.iter().map(config).collect());
    let resources = vec![AlterConfigsResource { resource_type: kind.code(), resource_name, configs }];
    IncrementalAlterConfigsRequest { resources, validate_only: false }
}

fn name_of(number: usize) -> String {
    format!("changed-{number}")
}

fn succeeded(error_code: i16) -> Option<()> {
    ErrorCode(error_code).is_none().then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "change of changed-2 is lost")]
    fn a_lost_topic_is_detected() {
        let states =
            vec![TopicState::Unknown, TopicState::Deleted(Uuid::ONE), TopicState::Created(Uuid::ONE)];
        TopicChanges(RefCell::new(states)).check(&Image::new(""));
    }
}
