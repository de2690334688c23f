//! Evens out leader counts, first within each topic and then in total. This copies no data.
//!
//! A broker that leads too many partitions may share none with a broker that leads too few, so leaderships
//! have to be passed along chains of brokers. That is a flow problem, and its solution is as even as the
//! replicas allow.

use std::collections::BTreeMap;

use super::flow::{Network, SINK, SOURCE};
use super::layout::{LEVELS, Layout};

/// Returns whether any leader changed.
pub(super) fn even_out(layout: &mut Layout<'_>, replicas: &[Vec<usize>]) -> bool {
    let mut has_changed = false;
    for (group, it) in layout.workload.groups.iter().enumerate() {
        if it.level == 0 || it.level == LEVELS - 1 {
            has_changed |= !layout.is_even(group) && even_out_group(layout, replicas, group);
        }
    }
    has_changed
}

/// Levels the counts at their mean. If the replicas do not allow that, the brokers that stay above the mean
/// and those that stay below it are leveled separately.
fn even_out_group(layout: &mut Layout<'_>, replicas: &[Vec<usize>], group: usize) -> bool {
    let (mut ranges, mut has_changed) = (vec![(0, u32::MAX)], false);
    while let Some((low, high)) = ranges.pop() {
        let counts = layout.counts(group).iter().copied().filter(|count| (low..=high).contains(count));
        let (Some(least), Some(most)) = (counts.clone().min(), counts.clone().max()) else { continue };
        if most - least > 1 {
            let mean = counts.clone().sum::<u32>() / u32::try_from(counts.count()).unwrap_or(u32::MAX);
            let target = mean.clamp(least + 1, most - 1);
            has_changed |= level_at(layout, replicas, group, target);
            ranges.extend([(least, target), (target, most)]);
        }
    }
    has_changed
}

/// Passes leaderships from brokers with more than `target` of the group to brokers with fewer.
fn level_at(layout: &mut Layout<'_>, replicas: &[Vec<usize>], group: usize, target: u32) -> bool {
    let workload = layout.workload;
    let mut network = Network::new();
    let mut brokers = Vec::new();
    for count in layout.counts(group) {
        let node = network.add_node();
        network.add_edge(SOURCE, node, count.saturating_sub(target));
        network.add_edge(node, SINK, target.saturating_sub(*count));
        brokers.push(node);
    }
    let mut topics: BTreeMap<(usize, usize), usize> = BTreeMap::new();
    let mut handovers = Vec::new();
    for &at in workload.groups[group].members.iter().filter(|at| replicas[**at].len() > 1) {
        let (topic, leader) = (workload.items[at].groups[0], layout.brokers_of(at)[0]);
        let partition = network.add_node();
        for &broker in &replicas[at] {
            let add = || add_topic_node(&mut network, layout, topic, broker, brokers[broker]);
            let node = if topic == group {
                brokers[broker]
            } else {
                *topics.entry((topic, broker)).or_insert_with(add)
            };
            if broker == leader {
                network.add_edge(node, partition, 1);
            } else {
                handovers.push((network.add_edge(partition, node, 1), at, leader, broker));
            }
        }
    }
    network.saturate();
    handovers.retain(|(edge, ..)| network.has_flow(*edge));
    for &(_, at, from, to) in &handovers {
        layout.transfer(at, from, to);
    }
    !handovers.is_empty()
}

/// Adds the node for a broker's leaderships of one topic. Their number may only change between the two
/// integers around the topic's mean, which keeps the topic as even as it is.
fn add_topic_node(
    network: &mut Network,
    layout: &Layout<'_>,
    topic: usize,
    broker: usize,
    broker_node: usize,
) -> usize {
    let floor = layout.workload.groups[topic].members.len() / layout.workload.brokers;
    let (count, node) = (layout.counts(topic)[broker] as usize, network.add_node());
    if count == floor + 1 {
        network.add_edge(broker_node, node, 1);
    } else if count == floor {
        network.add_edge(node, broker_node, 1);
    }
    node
}
