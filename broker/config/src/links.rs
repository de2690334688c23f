//! How this node authenticates to brokers and controllers, and whether they would authorize it.

use cluster::access::{Authorizer, Principal};
use cluster::metadata::SecurityProtocol;

use super::deployment::Deployment;
use super::keys::*;
use super::sasl;
use super::values::{Problem, Values};

/// This node's connections to one kind of node. Kafka: they use the settings of the listener that they reach.
#[derive(Clone, Debug)]
pub struct Link {
    pub peers: Peers,
    pub listener: String,
    pub protocol: SecurityProtocol,
    pub identity: Identity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    Brokers,
    Controllers,
}

/// Who this node is to peers that have the same settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    Known(Principal),
    /// It is in a certificate, or may be in a JAAS file.
    InFile,
    /// It depends on a provider that was not read, or on settings that only the controllers have.
    Unknown,
    /// The settings alone show that this node cannot authenticate.
    Invalid(Problem),
}

impl Link {
    /// `unresolved` are the settings whose providers were not read.
    pub(crate) fn read(
        values: &Values,
        peers: Peers,
        (listener, protocol): (String, SecurityProtocol),
        unresolved: &[String],
    ) -> Self {
        let (own, mechanism) = (values.narrowed_to(&listener), peers.mechanism());
        let is_unresolved = |name: &str| unresolved.iter().any(|it| it.ends_with(name));
        let identity = match protocol {
            SecurityProtocol::Plaintext => Identity::Known(Principal::anonymous()),
            SecurityProtocol::Ssl if own.get(SSL_CLIENT_AUTH) != "none" => Identity::InFile,
            SecurityProtocol::Ssl if peers == Peers::Controllers && !values.has_role("controller") => {
                Identity::Unknown
            }
            SecurityProtocol::Ssl => Identity::Known(Principal::anonymous()),
            _ if is_unresolved(mechanism.name) => Identity::Unknown,
            _ => match sasl::configured_node_user(values, &listener, mechanism) {
                Ok(user) => user.map_or(Identity::InFile, |user| Identity::Known(Principal::user(user))),
                Err(why) => {
                    let at_fault =
                        if own.given(mechanism).is_some() { mechanism.name } else { LISTENERS.name };
                    Identity::Invalid(
                        own.problem(at_fault, format!("listener {listener}: `{mechanism}`: {why}")),
                    )
                }
            },
        };
        let is_uncertain = matches!(identity, Identity::Known(_))
            && [SUPER_USERS.name, SASL_JAAS_CONFIG.name, SSL_CLIENT_AUTH.name].into_iter().any(is_unresolved);
        Self { peers, listener, protocol, identity: if is_uncertain { Identity::Unknown } else { identity } }
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        match &self.identity {
            Identity::Invalid(problem) => Some(problem.clone()),
            _ => None,
        }
    }

    /// Warns unless `principal`, which this node has on this link, is a super user.
    pub fn access_warning(
        &self,
        principal: &Principal,
        authorizer: Option<&Authorizer>,
        deployment: &Deployment,
    ) -> Option<String> {
        if authorizer?.super_users.contains(principal) {
            return None;
        }
        let need = match (self.peers, deployment.has_other_voters) {
            (Peers::Controllers, Some(true)) => "Controllers elect no leader unless they are super users",
            (Peers::Controllers, None) => {
                "Several controllers must be super users, and brokers need that or ACLs"
            }
            _ => "Brokers need that, or the ACLs in docs/operate/security.md",
        };
        let listener = &self.listener;
        deployment.warning(&format!(
            "this node is {principal} on listener {listener}, which is not in `{SUPER_USERS}`. {need}"
        ))
    }
}

impl Peers {
    /// The setting that selects the SASL mechanism.
    pub fn mechanism(self) -> Key<String> {
        match self {
            Self::Brokers => SASL_MECHANISM_INTER_BROKER_PROTOCOL,
            Self::Controllers => SASL_MECHANISM_CONTROLLER_PROTOCOL,
        }
    }
}
