//! The sizes and rates of topics, summed over the brokers.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::admin::cluster::TopicPartition;
use client::error::ClientError;
use client::omissions::OmissionReason;
use protocol::messages::DescribeActivityRequest;
use protocol::messages::describe_activity_response::TopicActivity;

use super::listing::Listed;
use crate::brokers::Brokers;

/// The reports of the brokers that responded.
pub(super) struct Usage(BTreeMap<i32, Report>);

struct Report {
    /// Apache Kafka reports only sizes.
    has_rates: bool,
    topics: BTreeMap<String, TopicActivity>,
}

/// The most topics that DescribeActivity accepts by name.
const NAMES_MAX: usize = 10_000;

impl Usage {
    pub(super) fn collect(brokers: &mut Brokers<'_, '_>, topics: &[Listed]) -> Self {
        let ids: BTreeSet<i32> = topics.iter().flat_map(|it| &it.brokers).copied().collect();
        let topics = Some(topics).filter(|topics| topics.len() <= NAMES_MAX);
        let request = DescribeActivityRequest {
            topics: topics.map(|topics| topics.iter().map(|it| it.summary.name.clone()).collect()),
            partition_topics: Some(Vec::new()),
            ..Default::default()
        };
        let reports = brokers.query(ids, |client, node| match client.activity_of(node, &request) {
            Ok(response) => {
                let topics = response.topics.into_iter().map(|it| (it.name.clone(), it)).collect();
                Ok(Some(Report { has_rates: true, topics }))
            }
            Err(ClientError::Unsupported { .. }) => match sizes(client, node, topics) {
                // The broker remains usable for a caller who may not describe the cluster.
                Err(ClientError::Rejected { .. }) => Ok(None),
                sizes => sizes.map(Some),
            },
            Err(error) => Err(error),
        });
        for (node, _) in reports.iter().filter(|(_, report)| report.is_none()) {
            brokers.omit(
                OmissionReason::Denied,
                format!("broker {node} did not report the sizes of its replicas"),
            );
        }
        Self(reports.into_iter().filter_map(|(node, report)| Some((node, report?))).collect())
    }

    /// Fills in a topic's size and rates, and names the brokers whose share is missing.
    pub(super) fn apply(&self, topic: &mut Listed) {
        let summary = &mut topic.summary;
        summary.missing_brokers =
            topic.brokers.iter().filter(|id| !self.0.contains_key(id)).copied().collect();
        let reports: Vec<&Report> = topic.brokers.iter().filter_map(|id| self.0.get(id)).collect();
        if reports.is_empty() {
            return;
        }
        let shares: Vec<&TopicActivity> =
            reports.iter().filter_map(|it| it.topics.get(&summary.name)).collect();
        let has_rates = reports.iter().all(|report| report.has_rates);
        let rate = |of: fn(&TopicActivity) -> f64| {
            has_rates.then(|| shares.iter().fold(0.0, |sum, it| sum + of(it)))
        };
        summary.size_bytes = Some(shares.iter().map(|it| it.size_bytes).sum());
        summary.records_in_rate = rate(|it| it.records_in_rate);
        summary.bytes_in_rate = rate(|it| it.bytes_in_rate);
        summary.bytes_out_rate = rate(|it| it.bytes_out_rate);
    }
}

fn sizes(client: &mut Client, node: i32, topics: Option<&[Listed]>) -> Result<Report, ClientError> {
    let partitions_of = |topic: &Listed| -> Vec<TopicPartition> {
        (0..).take(topic.summary.partitions).map(|index| (topic.summary.name.clone(), index)).collect()
    };
    let partitions: Option<Vec<_>> = topics.map(|topics| topics.iter().flat_map(partitions_of).collect());
    let mut report = Report { has_rates: false, topics: BTreeMap::new() };
    for topic in client.log_dirs_of(node, partitions.as_deref())?.into_iter().flat_map(|dir| dir.topics) {
        let sizes = topic.partitions.iter().filter(|it| !it.is_future_key).map(|it| it.partition_size.max(0));
        report.topics.entry(topic.name).or_default().size_bytes += sizes.sum::<i64>();
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::super::model::TopicSummary;
    use super::*;

    #[test]
    fn totals_name_the_brokers_that_they_omit() {
        let report = |has_rates, size_bytes| {
            let share = TopicActivity { size_bytes, records_in_rate: 2.5, ..Default::default() };
            Report { has_rates, topics: [("t".to_owned(), share)].into() }
        };
        let usage = Usage([(1, report(true, 10)), (2, report(true, 20)), (3, report(false, 40))].into());
        for (brokers, size_bytes, rate, missing) in [
            (&[1, 2][..], Some(30), Some(5.0), &[][..]),
            (&[1, 4], Some(10), Some(2.5), &[4]),
            (&[1, 3], Some(50), None, &[]),
            (&[4], None, None, &[4]),
        ] {
            let summary = TopicSummary { name: "t".to_owned(), ..Default::default() };
            let mut topic = Listed { summary, brokers: brokers.iter().copied().collect() };
            usage.apply(&mut topic);
            let TopicSummary { size_bytes: size, records_in_rate, missing_brokers, .. } = topic.summary;
            assert_eq!((size, records_in_rate, &missing_brokers[..]), (size_bytes, rate, missing));
        }
    }
}
