//! An operator who pins partitions to a broker's cores, and moves them while other faults happen.

#[cfg(test)]
pub(crate) mod steady_load;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use cluster::controller::is_internal_topic;
use protocol::messages::{
    MetadataRequest, MetadataResponse, MovePartitionToCoreRequest, MovePartitionToCoreResponse,
};
use reactor::host;
use storage::disk::memory::Random;

use crate::client::Client;
use crate::clients::{ARCHIVE, TOPIC};
use crate::events::EVENTS;
use crate::node::Node;
use crate::process::Process;

const MOVES_MAX: u64 = 16;
const TIMEOUT_MS: i32 = 2000;

/// The `[[core]]` tables for one start of a broker. Half of the starts have none.
pub(crate) fn random_pins(cores: usize, random: &mut Random) -> Vec<String> {
    if random.one_in(2) {
        return Vec::new();
    }
    let mut pins = vec![Vec::new(); cores];
    for pin in [format!("{TOPIC}-0"), format!("{TOPIC}-1"), format!("{ARCHIVE}-*"), format!("{EVENTS}-*")] {
        pins[random.below(cores as u64) as usize].push(pin);
    }
    pins.iter().map(|pins| format!("[[core]]\npartitions = {pins:?}")).collect()
}

/// Starts a series of random moves from `process`, if the broker has several cores.
pub(crate) fn start(process: &Rc<Process>, node: &Node, mut random: Random) {
    let (broker, cores) = (node.address, node.cores());
    if cores > 1 {
        process.spawn(0, async move { _ = move_randomly(broker, cores, &mut random).await });
    }
}

async fn move_randomly(broker: SocketAddr, cores: usize, random: &mut Random) -> io::Result<()> {
    let mut client = Client::connect(broker, "mover").await?;
    for _ in 0..=random.below(MOVES_MAX) {
        // Every time, so that topics are moved between their creation and their deletion.
        let all = MetadataRequest { topics: None, ..Default::default() };
        let mut topics = client.call::<_, MetadataResponse>(9, &all).await?.topics;
        topics.retain(|it| !it.partitions.is_empty() && !it.name.as_deref().is_none_or(is_internal_topic));
        let Some(topic) = topics.get(random.below(topics.len().max(1) as u64) as usize) else { break };
        let index = random.below(topic.partitions.len() as u64) as i32;
        for _ in 0..=random.below(3) {
            let core = random.below(cores as u64 + 1) as i32 - 1;
            let request = request((topic.name.as_deref().unwrap_or_default(), index), core);
            let response: MovePartitionToCoreResponse = client.call(0, &request).await?;
            tracing::debug!(%broker, ?request, ?response);
        }
        if random.one_in(2) {
            host().sleep(Duration::from_millis(random.below(500))).await;
        }
    }
    Ok(())
}

pub(crate) fn request((topic, partition): (&str, i32), core: i32) -> MovePartitionToCoreRequest {
    MovePartitionToCoreRequest { topic: topic.to_owned(), partition, core, timeout_ms: TIMEOUT_MS }
}
