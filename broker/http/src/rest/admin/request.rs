//! A request of v3, and the brokers and topics that its path selects.

use bytes::Bytes;
use client::Client;
use client::admin::cluster::Node;
use client::admin::{Topic, TopicOperations};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::object::Location;
use crate::brokers::find_topic;
use crate::caller::Caller;
use crate::rest::call::Call;
use crate::rest::error::RestError;
use crate::rest::media;
use crate::rest::metadata::find_partition;

pub(super) struct Request<'r, 'c> {
    pub(super) call: &'r Call,
    pub(super) caller: &'r mut Caller<'c>,
    pub(super) path: Selection,
    pub(super) cluster: Location,
    nodes: Vec<Node>,
    body: Bytes,
}

/// The parameters of a path. One that the path lacks selects everything.
#[derive(Deserialize)]
pub(super) struct Selection {
    cluster: Option<String>,
    pub(super) broker: Option<i32>,
    pub(super) topic: Option<String>,
    pub(super) partition: Option<i32>,
    pub(super) config: Option<String>,
    pub(super) group: Option<String>,
    pub(super) consumer: Option<String>,
}

impl Selection {
    pub(super) fn has_partition(&self, topic: &str, index: i32) -> bool {
        self.topic.as_ref().is_none_or(|it| it == topic) && self.partition.is_none_or(|it| it == index)
    }
}

impl<'r, 'c> Request<'r, 'c> {
    pub(super) fn new(
        call: &'r Call,
        caller: &'r mut Caller<'c>,
        path: Selection,
        body: Bytes,
    ) -> Result<Self, RestError> {
        let (cluster_id, nodes) = caller.client.retry(Client::nodes)?;
        if let Some(other) = path.cluster.as_ref().filter(|it| !cluster::cluster_id::is_same(it, &cluster_id))
        {
            return Err(RestError::new(404, format!("there is no cluster {other}; this is {cluster_id}")));
        }
        if let Some(id) = path.broker.filter(|id| nodes.iter().all(|it| it.id != *id)) {
            return Err(RestError::new(404, format!("there is no broker {id}")));
        }
        Ok(Self {
            call,
            caller,
            path,
            cluster: Location::of_cluster(&call.base_url(), cluster_id),
            nodes,
            body,
        })
    }

    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, RestError> {
        media::check_content_type(&self.call.headers, &[media::JSON])?;
        media::parse(&self.body)
    }

    pub(super) fn not_found(&self) -> RestError {
        RestError::new(404, format!("there is nothing at {}", self.call.uri.path()))
    }

    /// The named broker, or all that are up.
    pub(super) fn brokers(&self) -> Vec<Node> {
        let is_selected = |node: &&Node| self.path.broker.map_or(!node.is_fenced, |id| id == node.id);
        self.nodes.iter().filter(is_selected).cloned().collect()
    }

    /// The named topic, with only the selected partitions.
    pub(super) fn topic(&mut self) -> Result<(Topic, TopicOperations), RestError> {
        let name = self.path.topic.as_deref().ok_or_else(|| self.not_found())?;
        let (mut topic, operations) = find_topic(self.caller.client, name)?;
        if let Some(index) = self.path.partition {
            topic.partitions = vec![find_partition(&topic, index)?.clone()];
        }
        Ok((topic, operations))
    }

    /// The named topic, or all but the internal ones.
    pub(super) fn topics(&mut self) -> Result<Vec<(Topic, TopicOperations)>, RestError> {
        if self.path.topic.is_some() {
            return Ok(vec![self.topic()?]);
        }
        let all = self.caller.client.retry(Client::topics)?;
        let names = all.iter().filter(|it| !it.is_internal).map(|it| it.name.as_str());
        let mut topics: Vec<_> = self.caller.client.topics_named(names)?.into_iter().flatten().collect();
        topics.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        Ok(topics)
    }
}
