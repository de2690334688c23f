//! Measures each partition's write rate from the growth of its log. The Kafka protocol offers no way to
//! measure read traffic.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may block")]

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::admin::cluster::TopicPartition;
use client::admin::survey::Survey;
use client::error::ClientError;

/// Several samples are taken, because retention may delete records between two samples and hide the growth.
const SAMPLES: u32 = 5;

/// Returns the write rates in bytes per second.
pub(super) fn measure(
    client: &mut Client,
    time: Duration,
) -> Result<BTreeMap<TopicPartition, u64>, ClientError> {
    let mut growths: BTreeMap<TopicPartition, Growth> = BTreeMap::new();
    let started = Instant::now();
    for sample in 0..=SAMPLES {
        thread::sleep((time * sample / SAMPLES).saturating_sub(started.elapsed()));
        let survey = Survey::collect(client, BTreeMap::new())?;
        let at_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        for (topic_partition, partition) in &survey.partitions {
            let size = partition.leader.and_then(|leader| {
                Some(Size {
                    leader,
                    bytes: *survey.broker(leader)?.replica_bytes.get(topic_partition)?,
                    at_ms,
                })
            });
            if let Some(size) = size {
                growths.entry(topic_partition.clone()).or_default().record(size);
            }
        }
    }
    Ok(growths
        .into_iter()
        .map(|(topic_partition, growth)| (topic_partition, growth.bytes_per_second()))
        .collect())
}

#[derive(Clone, Copy)]
struct Size {
    leader: i32,
    bytes: u64,
    at_ms: u64,
}

#[derive(Default)]
struct Growth {
    last: Option<Size>,
    bytes: u64,
    time_ms: u64,
}

impl Growth {
    fn record(&mut self, now: Size) {
        // Each replica applies retention on its own schedule, so sizes from different leaders are not
        // comparable.
        let is_comparable = |last: &Size| last.leader == now.leader && last.bytes <= now.bytes;
        if let Some(last) = self.last.replace(now).filter(is_comparable) {
            self.bytes += now.bytes - last.bytes;
            self.time_ms += now.at_ms - last.at_ms;
        }
    }

    fn bytes_per_second(&self) -> u64 {
        self.bytes.saturating_mul(1000).checked_div(self.time_ms).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_records_and_new_leaders_do_not_falsify_the_rate() {
        let mut growth = Growth::default();
        assert_eq!(growth.bytes_per_second(), 0);
        let samples = [(1, 5000, 0), (1, 5200, 2000), (1, 300, 4000), (2, 9000, 6000), (2, 9200, 8000)];
        for (leader, bytes, at_ms) in samples {
            growth.record(Size { leader, bytes, at_ms });
        }
        assert_eq!(growth.bytes_per_second(), 100);
    }
}
