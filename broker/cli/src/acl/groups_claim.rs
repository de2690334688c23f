//! Finds brokers that read no groups from tokens, and so skip a group's DENY.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{slice, thread};

use client::Client;
use client::admin::cluster::Node;
use client::admin::{Resource, ResourceKind, Setting};

use crate::failure::{Failure, report_all};
use crate::output::remark;

const SETTING: &str = "oauth_groups_claim";
const UNCHECKED: &str = "cannot check that `oauth_groups_claim` is set, which ACLs for groups need";
/// A broker that hangs must not hold up the command for long.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(clap::Args)]
pub(super) struct GroupsClaim {
    /// Go on even if a broker lacks oauth_groups_claim, and so applies no ACL for a group
    #[arg(long)]
    allow_unmatched_groups: bool,
}

impl GroupsClaim {
    /// Fails if the setting `is_needed` for a right result, and a broker is known to lack it. One that cannot be
    /// checked passes, because managing ACLs does not require the permission to read settings.
    pub(super) fn check(&self, client: &mut Client, is_needed: bool) -> Result<(), Failure> {
        let mut failures = Vec::new();
        for (problem, brokers) in problems(client) {
            let noun = if brokers.len() == 1 { "broker" } else { "brokers" };
            let text = format!("{noun} {}: {problem}", brokers.join(", "));
            if is_needed && !self.allow_unmatched_groups && problem != UNCHECKED {
                failures.push(Failure::failed(text).hint("set it first, or add --allow-unmatched-groups"));
            } else {
                remark(&format!("warning: {text}"));
            }
        }
        report_all(failures)
    }
}

/// Returns each problem with the brokers that have it.
fn problems(client: &mut Client) -> BTreeMap<String, Vec<String>> {
    let mut nodes = match client.nodes() {
        Ok((_, nodes)) => nodes,
        Err(error) => {
            remark(&format!("warning: {UNCHECKED}: {error}"));
            return BTreeMap::new();
        }
    };
    nodes.retain(|node| !node.is_fenced);
    let mut brokers_by_problem: BTreeMap<String, Vec<String>> = BTreeMap::new();
    thread::scope(|scope| {
        let start = |node: &Node| {
            let broker = Resource { kind: ResourceKind::Broker, name: node.id.to_string() };
            let mut client = client.fork(slice::from_ref(node), client.timeout().min(TIMEOUT));
            scope.spawn(move || client.describe_configs(&broker, &[]))
        };
        let threads: Vec<_> = nodes.iter().map(start).collect();
        for (node, thread) in nodes.iter().zip(threads) {
            let settings = thread.join().expect("a request does not panic");
            for problem in settings.map_or_else(|_| vec![UNCHECKED.to_owned()], |it| describe(&it)) {
                brokers_by_problem.entry(problem).or_default().push(node.id.to_string());
            }
        }
    });
    brokers_by_problem
}

fn describe(settings: &[Setting]) -> Vec<String> {
    let claims = settings.iter().filter(|it| it.name.ends_with(SETTING));
    let is_empty = |claim: &Setting| claim.value.as_deref().is_none_or(str::is_empty);
    if claims.clone().all(is_empty) {
        return vec![format!("ACLs for groups match nobody, because `{SETTING}` is not set")];
    }
    claims
        .filter(|it| it.name != SETTING && is_empty(it))
        .map(|it| format!("ACLs for groups match nobody on one listener, because `{}` is empty", it.name))
        .collect()
}
