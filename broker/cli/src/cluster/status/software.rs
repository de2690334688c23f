//! The software and version of each node.

use std::collections::BTreeMap;

use client::Client;
use client::admin::Target;
use client::connection::Software;
use serde::Serialize;

use super::Listing;
use crate::cluster::releases::metadata_name;

/// A field is null if the node did not reveal it.
#[derive(Default, Serialize)]
pub(super) struct NodeSoftware {
    software: Option<&'static str>,
    software_version: Option<String>,
}

/// Fills in the software of the listed nodes.
pub(super) fn identify(client: &mut Client, listing: &mut Listing) {
    // A broker that did not report its free space to the survey would not respond now either.
    let responsive = listing.brokers.iter().filter(|it| it.free_bytes.is_some());
    let mut found: BTreeMap<i32, Software> =
        responsive.filter_map(|it| Some((it.id, client.software_of(Target::Node(it.id))?))).collect();
    let voters = listing.controllers.iter().flat_map(|it| &it.voters);
    let dedicated = voters.filter(|voter| listing.brokers.iter().all(|it| it.id != voter.id));
    let dedicated: Vec<_> = dedicated.map(|it| (it.id, it.endpoints.as_slice())).collect();
    if let Some(&broker) = found.keys().next().filter(|_| !dedicated.is_empty()) {
        found.extend(client.software_of_voters(broker, &dedicated));
    }
    let of = |id| found.get(&id).map(NodeSoftware::of).unwrap_or_default();
    for broker in &mut listing.brokers {
        broker.software = of(broker.id);
    }
    for node in listing.controllers.iter_mut().flat_map(|it| it.voters.iter_mut().chain(&mut it.observers)) {
        node.software = of(node.id);
    }
}

impl NodeSoftware {
    pub(super) fn name(&self) -> String {
        self.software.unwrap_or("?").to_owned()
    }

    pub(super) fn version(&self) -> String {
        self.software_version.as_deref().unwrap_or("?").to_owned()
    }

    fn of(software: &Software) -> Self {
        let (name, software_version) = match software {
            Software::Millstream { version } => ("Millstream", version.clone()),
            Software::Kafka { metadata_version_max } => {
                let release = metadata_name(*metadata_version_max).and_then(|it| it.split('-').next());
                ("Kafka", release.map(str::to_owned))
            }
        };
        Self { software: Some(name), software_version }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_of_kafka_follows_from_its_highest_metadata_version() {
        let release =
            |metadata_version_max| NodeSoftware::of(&Software::Kafka { metadata_version_max }).version();
        assert_eq!([19, 20, 21, 33, 999].map(release), ["3.7", "3.8", "3.9", "4.4", "?"]);
    }
}
