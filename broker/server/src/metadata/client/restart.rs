//! Gathers what [`cluster::restart`] needs to decide whether this node can be stopped.

use std::rc::Rc;
use std::time::Duration;

use client::admin::cluster::describe_quorum_request;
use cluster::metadata::{Image, NO_LEADER};
use cluster::quorum::{Request, Response};
use cluster::restart::{self, OBSERVATION_TIME_MAX, PartitionState, QuorumObservation};
use config::Config;
use protocol::error_code::ErrorCode;
use protocol::messages::DescribeQuorumResponse;
use protocol::messages::describe_quorum_response::PartitionData;
use reactor::host;
use reactor::timeout::with_timeout;
use settings::topic_settings;

use super::ControllerClient;
use crate::metadata::MetadataFeed;
use crate::metadata::active::ControllerChannel;
use crate::workload::Workload;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl ControllerClient {
    /// Core 0 only: describes what would suffer if this node were stopped, or why that is unknown.
    pub(crate) async fn restart_problems(&self) -> Vec<String> {
        let feed = self.service.borrow().as_ref().map(|service| service.feed().clone());
        let Some(feed) = feed else { return vec!["the node is starting or stopping".to_owned()] };
        let quorum = match self.observe_quorum(&feed).await {
            Ok(quorum) => quorum,
            Err(why) => return vec![why],
        };
        let (image, config) = (self.context.image.borrow().clone(), self.context.config.clone());
        Workload::of(image.topics.partition_count()).run(move || problems(&image, &config, &quorum)).await
    }

    /// Also waits until the image has all that was committed when the observation began.
    async fn observe_quorum(&self, feed: &Rc<MetadataFeed>) -> Result<QuorumObservation, String> {
        let node_id = self.context.config.node_id;
        let mut channel = ControllerChannel::new(feed.active().clone(), node_id.to_string());
        let deadline_ns = host().now_ns() + OBSERVATION_TIME_MAX.as_nanos() as u64;
        let (mut observation, mut first_high_watermark) = (QuorumObservation::default(), None);
        loop {
            let described = self.describe_quorum(&mut channel).await;
            let log = described.map_err(|why| format!("cannot describe the controller quorum: {why}"))?;
            observation.add(&log);
            let is_current =
                feed.applied_end_offset() >= *first_high_watermark.get_or_insert(log.high_watermark);
            let is_decided = observation.risk_of_stopping(node_id).is_none() || observation.is_complete();
            let is_late = host().now_ns() >= deadline_ns;
            if is_current && (is_decided || is_late) {
                return Ok(observation);
            }
            if is_late {
                return Err("this node's metadata is out of date".to_owned());
            }
            host().sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn describe_quorum(&self, channel: &mut ControllerChannel) -> Result<PartitionData, String> {
        let request = describe_quorum_request();
        let response: DescribeQuorumResponse = match self.voter() {
            // A single node may have no controller listener.
            Ok(voter) if voter.active_epoch().is_some() => {
                let handling = voter.handle(String::new(), Request::DescribeQuorum(request));
                match with_timeout(REQUEST_TIMEOUT, handling).await {
                    Some(Ok(Response::DescribeQuorum(response))) => response,
                    Some(Err(error)) => return Err(error.to_string()),
                    _ => return Err("this node's controller does not respond".to_owned()),
                }
            }
            _ => channel.send(&request, REQUEST_TIMEOUT).await.map_err(|error| error.to_string())?,
        };
        let log = response.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        match [response.error_code, log.error_code].into_iter().find(|code| *code != 0) {
            Some(code) => Err(ErrorCode(code).name().to_owned()),
            None => Ok(log),
        }
    }
}

fn problems(image: &Image, config: &Config, quorum: &QuorumObservation) -> Vec<String> {
    let setting = topic_settings::find("min.insync.replicas").expect("it is a topic config");
    let partitions = image.topics.iter().flat_map(|topic| {
        let (value, _) = image.topic_layers(&topic.name, config.node_id, &config.statics).resolve(setting);
        let min_insync_replicas = value.and_then(|it| it.trim().parse().ok()).unwrap_or(1);
        topic.partitions().iter().map(move |it| PartitionState {
            topic: &topic.name,
            index: it.index,
            has_leader: it.leader != NO_LEADER,
            replicas: it.replicas.len(),
            isr: &it.isr,
            min_insync_replicas,
        })
    });
    restart::check(config.node_id, quorum, partitions).describe(config.has_public_names())
}
