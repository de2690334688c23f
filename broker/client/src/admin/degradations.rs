//! Names the slow nodes and broken links that the brokers have found.

use std::collections::{BTreeMap, BTreeSet};

use cluster::health::Cause;
pub use cluster::health::Finding;
use protocol::messages::DescribeActivityRequest;
use protocol::messages::describe_activity_request::HealthQuery;
use protocol::messages::describe_activity_response::HealthFinding;
use protocol::messages::peer_health_response::PeerFinding;

use crate::Client;
use crate::error::ClientError;
use crate::omissions::{OmissionReason, Omissions};

/// A problem of a running node, or of a link.
pub struct Degradation {
    /// `None` for a link, because either end may be at fault.
    pub node: Option<i32>,
    pub message: String,
}

impl Client {
    /// Apache Kafka and earlier versions have no findings.
    pub fn findings_of(&mut self, node: i32, omissions: &mut Omissions) -> BTreeSet<Finding> {
        let request = DescribeActivityRequest { health: Some(HealthQuery {}), ..Default::default() };
        let read = |HealthFinding { node_id, witness_id, cause }| {
            Finding::from_wire(&PeerFinding { node_id, witness_id, cause })
        };
        let findings = self.activity_of(node, &request).and_then(|response| {
            let report = response.health.unwrap_or_default();
            ClientError::check(report.error_code, None, || "the request failed".to_owned())?;
            Ok(report.findings.into_iter().filter_map(read).collect())
        });
        findings.unwrap_or_else(|error| {
            if !matches!(error, ClientError::Unsupported { .. }) {
                let message = format!("cannot check broker {node} for slow nodes and broken links: {error}");
                omissions.add(OmissionReason::of(&error), message);
            }
            BTreeSet::new()
        })
    }
}

impl Degradation {
    /// Merges the findings of all brokers.
    pub fn of(findings: &BTreeSet<Finding>) -> Vec<Self> {
        let is_verdict = |it: &&Finding| it.witness.is_none_or(|witness| witness == it.node);
        let verdicts: BTreeMap<_, _> =
            findings.iter().rev().filter(is_verdict).map(|it| (it.node, *it)).collect();
        let mut witnesses = BTreeMap::<_, Vec<i32>>::new();
        // A verdict on a node explains what is observed on its links.
        for it in findings.iter().filter(|it| !verdicts.contains_key(&it.node)) {
            if let Some(witness) = it.witness.filter(|id| !verdicts.contains_key(id)) {
                witnesses.entry((it.node, it.cause)).or_default().push(witness);
            }
        }
        let observed = witnesses.into_iter().map(|((node, cause), ids)| Self::observed(node, cause, &ids));
        verdicts.into_values().map(Self::of_node).chain(observed).collect()
    }

    pub fn code(&self) -> &'static str {
        if self.node.is_some() { "node_degraded" } else { "link_degraded" }
    }

    fn of_node(Finding { node, witness, cause }: Finding) -> Self {
        let what = match cause {
            Cause::Silent => "has stopped responding to the other nodes",
            Cause::Unreachable => "cannot be reached by the other brokers",
            Cause::Slow => "is slow to respond to the other nodes",
            Cause::NoController => "has lost contact with the active controller",
            Cause::StalledReplica => "has a stalled disk",
            Cause::SlowReplica if witness.is_none() => "is slow to replicate from the other brokers",
            Cause::SlowReplica => "has a slow disk",
        };
        Self { node: Some(node), message: format!("node {node} {what}") }
    }

    fn observed(node: i32, cause: Cause, witnesses: &[i32]) -> Self {
        let (is_one, ids) = (witnesses.len() == 1, Vec::from_iter(witnesses.iter().map(i32::to_string)));
        let peers = format!("node{} {}", if is_one { "" } else { "s" }, ids.join(", "));
        let message = match cause {
            Cause::Silent | Cause::Unreachable => format!("the link from {peers} to node {node} is broken"),
            Cause::Slow => format!("the link from {peers} to node {node} is slow"),
            Cause::NoController => return Self::of_node(Finding { node, witness: None, cause }),
            Cause::StalledReplica => format!("node {node} has stopped replicating from {peers}"),
            Cause::SlowReplica => format!("node {node} is slow to replicate from {peers}"),
        };
        Self { node: (!is_one).then_some(node), message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(findings: &[(i32, Option<i32>, Cause)]) -> Vec<String> {
        let findings = findings.iter().map(|&(node, witness, cause)| Finding { node, witness, cause });
        Degradation::of(&findings.collect())
            .iter()
            .map(|it| format!("{}: {}", it.code(), it.message))
            .collect()
    }

    #[test]
    fn a_verdict_replaces_only_the_observations_that_it_explains() {
        let observed = [
            (3, Some(1), Cause::SlowReplica),
            (3, Some(2), Cause::SlowReplica),
            (5, Some(4), Cause::Unreachable),
        ];
        let link = "link_degraded: the link from node 4 to node 5 is broken";
        assert_eq!(describe(&observed), ["node_degraded: node 3 is slow to replicate from nodes 1, 2", link]);
        let judged = [&observed[..], &[(3, None, Cause::Slow), (1, Some(3), Cause::Slow)]].concat();
        assert_eq!(describe(&judged), ["node_degraded: node 3 is slow to respond to the other nodes", link]);
    }
}
