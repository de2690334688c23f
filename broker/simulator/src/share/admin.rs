//! The requests about the share group that are not part of a session: membership, config, offsets and dead
//! letters.

use std::io;
use std::net::SocketAddr;
use std::str::FromStr;

use cluster::metadata::ResourceKind;
use protocol::error_code::ErrorCode;
use protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::messages::update_features_request::FeatureUpdateKey;
use protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, Message, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use protocol::records::batch::batches;
use protocol::records::record::{Record, records};

use super::session::{GROUP, Partition};
use crate::client::{Client, CoordinatorType, check_error_code};
use crate::consumer::{fetch_once, fetch_request};

pub(crate) const DEAD_LETTERS: &str = "dlq.workers";
pub(crate) const DEAD_LETTERS_CONFIG: [(&str, &str); 1] = [("errors.deadletterqueue.group.enable", "true")];

#[derive(Default)]
pub(crate) struct Membership {
    pub(crate) member_id: String,
    pub(crate) epoch: i32,
    pub(crate) assignment: Vec<Partition>,
}

#[derive(Debug)]
pub(crate) struct GroupOffset {
    pub(crate) topic: String,
    pub(crate) partition: Partition,
    pub(crate) start_offset: i64,
    pub(crate) lag: i64,
}

/// The source of a dead letter.
pub(crate) struct DeadLetter {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) delivery_count: i16,
}

impl Membership {
    /// Sends one heartbeat. A member that has expired or is fenced joins again with the next one.
    pub(crate) async fn heartbeat(&mut self, brokers: &[SocketAddr], topics: &[&str]) -> io::Result<()> {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(topics.iter().map(|it| (*it).to_owned()).collect()),
        };
        let response: ShareGroupHeartbeatResponse = call_coordinator(brokers, 1, &request).await?;
        if matches!(
            ErrorCode(response.error_code),
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH
        ) {
            self.epoch = 0;
            return Ok(());
        }
        check_error_code(response.error_code)?;
        assert!(response.member_epoch >= self.epoch, "the member epoch decreased");
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment =
                topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect();
        }
        Ok(())
    }
}

async fn call_coordinator<Q: Message, A: Message>(
    brokers: &[SocketAddr],
    version: i16,
    request: &Q,
) -> io::Result<A> {
    Client::connect_to_coordinator(brokers, CoordinatorType::Group, GROUP).await?.call(version, request).await
}

/// Sets the group's config, after upgrading the cluster to the feature level that has dead letters.
pub(crate) async fn configure(broker: SocketAddr, config: &[(&str, &str)]) -> io::Result<()> {
    let mut client = Client::connect(broker, "admin").await?;
    let update =
        FeatureUpdateKey { feature: "share.version".to_owned(), max_version_level: 2, ..Default::default() };
    let request =
        UpdateFeaturesRequest { timeout_ms: 2000, feature_updates: vec![update], validate_only: false };
    let upgraded: UpdateFeaturesResponse = client.call(2, &request).await?;
    let entry = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: ResourceKind::Group as i8,
        resource_name: GROUP.to_owned(),
        configs: config.iter().map(entry).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let altered: IncrementalAlterConfigsResponse = client.call(1, &request).await?;
    // Any error may be temporary: the upgrade waits for all controllers to register.
    match (upgraded.error_code, altered.responses[0].error_code) {
        (0, 0) => Ok(()),
        _ => Err(io::Error::other(format!("{upgraded:?}, {altered:?}"))),
    }
}

pub(crate) async fn offsets(brokers: &[SocketAddr]) -> io::Result<Vec<GroupOffset>> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None }];
    let response: DescribeShareGroupOffsetsResponse =
        call_coordinator(brokers, 1, &DescribeShareGroupOffsetsRequest { groups }).await?;
    check_error_code(response.groups[0].error_code)?;
    let mut offsets = Vec::new();
    for topic in &response.groups[0].topics {
        for found in &topic.partitions {
            check_error_code(found.error_code)?;
            let partition = (topic.topic_id, found.partition_index);
            offsets.push(GroupOffset {
                topic: topic.topic_name.clone(),
                partition,
                start_offset: found.start_offset,
                lag: found.lag,
            });
        }
    }
    Ok(offsets)
}

pub(crate) async fn dead_letters(brokers: &[SocketAddr]) -> io::Result<Vec<DeadLetter>> {
    let mut client = Client::connect_to_leader(brokers, (DEAD_LETTERS, 0), &mut 0, "reader").await?;
    let mut letters = Vec::new();
    loop {
        let found =
            fetch_once(&mut client, &fetch_request((DEAD_LETTERS, 0), letters.len() as i64, 0)).await?;
        check_error_code(found.error_code)?;
        for batch in batches(found.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            for record in records(batch.records_bytes(), batch.count()) {
                let record = record.expect("a complete record");
                letters.push(DeadLetter {
                    topic: header(&record, "__dlq.errors.topic"),
                    partition: header(&record, "__dlq.errors.partition"),
                    offset: header(&record, "__dlq.errors.offset"),
                    delivery_count: header(&record, "__dlq.errors.delivery.count"),
                });
            }
        }
        if letters.len() as i64 >= found.high_watermark {
            return Ok(letters);
        }
    }
}

fn header<T: FromStr>(record: &Record<'_>, name: &str) -> T {
    let header = record.headers().find(|it| it.key == name.as_bytes());
    let value = header.and_then(|it| str::from_utf8(it.value?).ok()?.parse().ok());
    value.unwrap_or_else(|| panic!("a dead letter has no valid header {name}"))
}
