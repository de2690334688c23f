//! Decides who votes when a controller node starts. Normally the log names the voters, or else the
//! configuration. But a single node is its own quorum even where neither names it, and that must never apply
//! to a node whose quorum runs elsewhere: two leaders would split the cluster.

use cluster::quorum::{Address, LogIndex, Recovered, ReplicaKey, Settings, Timeouts};
use reactor::host;

use crate::metadata::Node;
use crate::metadata::quorum_state::{QuorumState, Writer};

/// Returns what the quorum starts from. `is_joining` is set for a directory that was formatted to be added
/// to a quorum, and is still empty.
pub(super) fn starting_point(
    node: &Node,
    log: LogIndex,
    is_joining: bool,
    stored: &QuorumState,
) -> (Settings, Recovered) {
    let (config, id) = (&node.quorum, node.settings.node_id);
    let address = |it: &protocol::node::Address| Address { host: it.host.clone(), port: it.port };
    let mut static_voters: Vec<_> = config.static_voters.iter().map(|(id, it)| (*id, address(it))).collect();
    let local = ReplicaKey { id, directory_id: node.metadata_dir };
    let evidence = Evidence {
        local,
        is_founder: node.is_founder,
        has_static_peers: static_voters.len() > 1,
        writer: stored.writer,
        led_last: stored.leader_id == Some(id),
        has_records: log.end_offset() > 0,
    };
    let listed: Option<Vec<_>> = log.voters().map(|voters| {
        voters.iter().map(|it| ReplicaKey { id: it.voter_id, directory_id: it.voter_directory_id }).collect()
    });
    if listed.is_none() && !is_joining && evidence.is_static_quorum_of_one() {
        let endpoint = node.voter_endpoints().first();
        let (host, port) = endpoint.map_or((String::new(), 0), |it| (it.host.clone(), it.port));
        static_voters = vec![(id, Address { host, port })];
    }
    let settings = Settings {
        cluster_id: node.cluster_id.clone(),
        local,
        listener: node.voter_endpoints().first().map(|it| it.listener.clone()).unwrap_or_default(),
        endpoints: node.controller_endpoints.clone(),
        static_voters,
        bootstrap: config.bootstrap.iter().map(address).collect(),
        auto_join: config.auto_join,
        timeouts: Timeouts {
            fetch_ms: config.fetch_timeout_ms,
            election_ms: config.election_timeout_ms,
            election_backoff_max_ms: config.election_backoff_max_ms,
            request_ms: config.request_timeout_ms,
            retry_backoff_ms: config.retry_backoff_ms,
        },
        fetch_bytes_max: config.fetch_max_bytes,
        seed: host().random(),
    };
    let takes_over = listed.is_some_and(|voters| evidence.takes_over(&voters));
    (settings, Recovered { election: stored.election(), log, takes_over })
}

/// What the configuration and `quorum-state` reveal about whether this node is alone.
#[derive(Clone, Copy)]
struct Evidence {
    local: ReplicaKey,
    is_founder: bool,
    has_static_peers: bool,
    writer: Writer,
    /// `quorum-state` names this node as the leader.
    led_last: bool,
    /// If not, any voters come from formatting, and their quorum runs elsewhere or is yet to start.
    has_records: bool,
}

impl Evidence {
    /// For a log that names no voters. Such a quorum cannot have grown since `quorum-state` was written.
    fn is_static_quorum_of_one(self) -> bool {
        let led_alone = self.led_last && matches!(self.writer, Writer::Standalone | Writer::SoleVoter);
        !self.has_static_peers && (self.is_founder || led_alone)
    }

    /// Whether this node replaces the voters that the log names.
    fn takes_over(self, voters: &[ReplicaKey]) -> bool {
        if self.has_static_peers || matches!(voters, [only] if only.names(self.local)) {
            return false;
        }
        let is_listed = voters.iter().any(|voter| voter.id == self.local.id);
        // The log was moved to another directory. A node that is catching up with a new disk may see the
        // same old record, but has never led.
        let is_moved = is_listed && voters.len() == 1;
        // A broker's copy of the log, started alone.
        let is_copy = !is_listed && self.has_records;
        match self.writer {
            Writer::Standalone if self.led_last => true,
            Writer::Standalone | Writer::Other => self.is_founder && (is_moved || is_copy),
            Writer::Unknown => self.is_founder && is_moved,
            // A voter that was removed stays removed, even if it led the quorum until then.
            Writer::SoleVoter | Writer::Voter => self.led_last && is_moved,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Uuid;

    use super::*;

    fn key(id: i32, directory: u64) -> ReplicaKey {
        ReplicaKey { id, directory_id: Uuid::from_u64_pair(7, directory) }
    }

    fn evidence(writer: Writer, is_founder: bool, led_last: bool) -> Evidence {
        Evidence {
            local: key(1, 1),
            is_founder,
            has_static_peers: false,
            writer,
            led_last,
            has_records: true,
        }
    }

    #[test]
    fn only_a_node_that_is_known_to_be_alone_replaces_the_voters() {
        let (own, moved, foreign) = (&[key(1, 1)][..], &[key(1, 2)][..], &[key(9, 9)][..]);
        let grown = &[key(1, 1), key(2, 2), key(3, 3)][..];
        for (case, evidence, voters, takes_over) in [
            ("already the only voter", evidence(Writer::Standalone, true, true), own, false),
            ("an earlier version ignored the list", evidence(Writer::Standalone, false, true), grown, true),
            ("a broker's copy, started alone", evidence(Writer::Other, true, false), foreign, true),
            ("a broker that joins the quorum", evidence(Writer::Standalone, false, false), foreign, false),
            ("a voter of Kafka's quorum", evidence(Writer::Other, true, true), grown, false),
            ("a single node that has grown", evidence(Writer::SoleVoter, true, true), grown, false),
            ("grown, then removed", evidence(Writer::SoleVoter, true, true), foreign, false),
            ("removed, with a corrupt file", evidence(Writer::Unknown, true, false), foreign, false),
            ("a moved log", evidence(Writer::SoleVoter, false, true), moved, true),
            ("a new disk that is catching up", evidence(Writer::Voter, true, false), moved, false),
        ] {
            assert_eq!(evidence.takes_over(voters), takes_over, "{case}");
        }
        let formatted = Evidence { has_records: false, ..evidence(Writer::Other, true, false) };
        assert!(!formatted.takes_over(foreign), "formatted with --initial-controllers that omit this node");
    }

    #[test]
    fn static_voter_whose_peers_left_the_configuration_does_not_lead_alone() {
        assert!(!evidence(Writer::Voter, false, true).is_static_quorum_of_one());
        assert!(!evidence(Writer::Other, false, true).is_static_quorum_of_one());
        assert!(evidence(Writer::SoleVoter, false, true).is_static_quorum_of_one());
        assert!(evidence(Writer::Other, true, false).is_static_quorum_of_one());
    }
}
