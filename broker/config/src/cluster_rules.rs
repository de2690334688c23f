//! The rules for a node of a cluster that need no machine. They are the same for every node, and its
//! [`Deployment`] decides whether a violation is an error, a warning or a note.

use std::collections::BTreeMap;

use cluster::access::Authorizer;

use super::deployment::{Deployment, Kind};
use super::keys::*;
use super::links::{Identity, Link, Peers};
use super::listeners::Listener;
use super::values::{Problem, Values};
use super::{Sources, controller_listeners, membership, quorum, quorum_access, roles};

/// What a node needs only to be part of a cluster.
#[derive(Default)]
pub(crate) struct ClusterParts {
    pub controller_listeners: Vec<Listener>,
    pub sasl: BTreeMap<String, security::sasl::settings::Sasl>,
    pub membership: Option<membership::Membership>,
    pub links: Vec<Link>,
    /// Why the node must run alone. It then has none of the other parts.
    pub growth_obstacle: Option<String>,
    pub start_obstacle: Option<Problem>,
}

impl ClusterParts {
    fn alone(why: String) -> Self {
        Self { growth_obstacle: Some(why), ..Self::default() }
    }
}

pub(crate) struct ClusterRules<'a> {
    pub values: &'a Values,
    pub sources: &'a Sources<'a>,
    pub deployment: &'a Deployment,
    /// The client listeners.
    pub clients: &'a [Listener],
    pub authorizer: Option<&'a Authorizer>,
    pub unresolved: &'a [String],
}

impl ClusterRules<'_> {
    pub(crate) fn check(&self, warnings: &mut Vec<String>) -> Result<ClusterParts, Vec<Problem>> {
        let Self { deployment, authorizer, .. } = *self;
        let parts = match self.read() {
            Ok(parts) => parts,
            Err(problems) if deployment.kind == Kind::DeclaredCluster => return Err(problems),
            Err(mut problems) => {
                return Ok(self.obstruct(ClusterParts::default(), problems.remove(0), warnings));
            }
        };
        self.check_quorum(&parts.controller_listeners, warnings).map_err(|problem| vec![problem])?;
        // `format` needs a new node's controller listeners. A start closes them when it reads the credentials.
        let may_be_new = matches!(deployment.kind, Kind::SingleNode | Kind::Unknown)
            && !self.sources.command_line.is_offline;
        if !may_be_new && let Some(problem) = parts.links.iter().find_map(Link::problem) {
            return Ok(self.obstruct(parts, problem, warnings));
        }
        for link in &parts.links {
            if let Identity::Known(principal) = &link.identity {
                warnings.extend(link.access_warning(principal, authorizer, deployment));
            }
        }
        Ok(self.check_exposure(parts, warnings))
    }

    fn check_exposure(&self, parts: ClusterParts, warnings: &mut Vec<String>) -> ClusterParts {
        let Self { values, deployment, clients, .. } = *self;
        let Some(why) = controller_listeners::exposure(values, &parts.controller_listeners, clients) else {
            return parts;
        };
        match deployment.kind {
            Kind::DeclaredCluster => parts,
            Kind::RunningCluster | Kind::StoppedCluster => {
                warnings.push(format!(
                    "the controller listener is opened for the nodes {:?}, although it admits connections that \
                     no client listener admits. Secure it, or confirm with `{OPEN_CONTROLLER_LISTENER}=on`. If \
                     those nodes are gone, set it to `off`",
                    Vec::from_iter(&deployment.other_nodes)
                ));
                parts
            }
            Kind::Unknown if self.sources.command_line.is_offline => ClusterParts::alone(format!(
                "{why}. It is opened if this node already is the controller of others"
            )),
            Kind::SingleNode | Kind::Unknown | Kind::Detached => {
                warnings.extend(isolation_warning(deployment, &why));
                ClusterParts::alone(why)
            }
        }
    }

    fn read(&self) -> Result<ClusterParts, Vec<Problem>> {
        let Self { values, clients, .. } = *self;
        let one = |problem| vec![problem];
        let mut parts = ClusterParts::default();
        if values.has_role("controller") {
            parts.controller_listeners = self.controller_listeners()?;
        }
        // One at a time, so that a misconfigured listener is an error rather than left out.
        for listener in &parts.controller_listeners {
            parts.sasl.extend(self.sources.read_sasl(
                values,
                &mut vec![listener.clone()],
                &mut Vec::new(),
            )?);
        }
        if values.has_role("broker") {
            parts.membership = Some(membership::read(values, clients).map_err(one)?);
        }
        parts.links = self.links(&parts);
        Ok(parts)
    }

    fn controller_listeners(&self) -> Result<Vec<Listener>, Vec<Problem>> {
        let Self { values, clients, sources, .. } = *self;
        let (one, mut problems) = (|problem| vec![problem], Vec::new());
        let quorum = quorum::read(values, &mut problems);
        if !problems.is_empty() {
            return Err(problems);
        }
        if !values.has_role("broker") {
            controller_listeners::check_without_broker(values, clients).map_err(one)?;
        }
        let listeners =
            controller_listeners::read(values, clients, &quorum, sources.host_name).map_err(one)?;
        controller_listeners::check_enabled(values, &listeners, self.deployment.requires_cluster())
            .map_err(one)?;
        Ok(listeners)
    }

    fn links(&self, parts: &ClusterParts) -> Vec<Link> {
        let (membership, target) =
            (parts.membership.as_ref(), |it: &Listener| (it.name.clone(), it.protocol));
        let is_between_brokers =
            |it: &&Listener| membership.is_some_and(|own| own.inter_broker_listener == it.name);
        let brokers = self.clients.iter().find(is_between_brokers).map(target);
        let controllers = parts
            .controller_listeners
            .first()
            .map(target)
            .or_else(|| Some(membership?.controller_listener.clone()));
        [(Peers::Brokers, brokers), (Peers::Controllers, controllers)]
            .into_iter()
            .filter_map(|(peers, listener)| Some(Link::read(self.values, peers, listener?, self.unresolved)))
            .collect()
    }

    /// A node that cannot be part of a cluster runs alone if it may, and otherwise does not start.
    fn obstruct(
        &self,
        parts: ClusterParts,
        mut problem: Problem,
        warnings: &mut Vec<String>,
    ) -> ClusterParts {
        if !self.deployment.requires_cluster() {
            warnings.extend(isolation_warning(self.deployment, &problem.message));
            return ClusterParts::alone(problem.message);
        }
        if self.deployment.kind == Kind::RunningCluster {
            let nodes = Vec::from_iter(&self.deployment.other_nodes);
            problem.message =
                format!("this node is a controller of the nodes {nodes:?}: {}", problem.message);
        }
        ClusterParts { start_obstacle: Some(problem), ..parts }
    }

    /// Voters that only the metadata shows are no reason to refuse, because `recover-quorum` may drop them.
    fn check_quorum(&self, listeners: &[Listener], warnings: &mut Vec<String>) -> Result<(), Problem> {
        let Err(problem) = quorum_access::check(self.values, listeners, self.authorizer) else {
            return Ok(());
        };
        match self.deployment.has_other_voters {
            Some(true) if roles::names_several_controllers(self.values) => return Err(problem),
            Some(true) => warnings.push(format!("the quorum has other voters, but {}", problem.message)),
            None => warnings.push(format!("if the quorum has other voters: {}", problem.message)),
            Some(false) => {}
        }
        Ok(())
    }
}

/// Warns that a node runs alone, unless it is known to be a single node.
pub(crate) fn isolation_warning(deployment: &Deployment, why: &str) -> Option<String> {
    deployment.warning(&format!("this node runs alone, with its controller listener closed: {why}"))
}

#[cfg(test)]
mod tests;
