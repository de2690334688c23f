//! Finds out which software a node runs. A node that does not reveal it is no error.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use cluster::metadata::SecurityProtocol;
use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse};

use super::{Resource, ResourceKind, Target};
use crate::Client;
use crate::connection::Software;
use crate::settings::ClientSettings;

impl Client {
    pub fn software_of(&mut self, target: Target) -> Option<Software> {
        match self.negotiated_software(target)? {
            Software::Millstream { .. } => {
                let activity = self.request(target, &DescribeActivityRequest::default(), i16::MAX).ok();
                Some(Software::Millstream {
                    version: activity.map(|it: DescribeActivityResponse| it.version),
                })
            }
            kafka @ Software::Kafka { .. } => Some(kafka),
        }
    }

    /// Queries voters, given with the endpoints that the quorum reports, on the controller listener that
    /// `broker` uses. The client's password or token is meant for the brokers, and is not sent there.
    pub fn software_of_voters(
        &mut self,
        broker: i32,
        voters: &[(i32, &[String])],
    ) -> BTreeMap<i32, Software> {
        let Some(listener) = self.controller_listener(broker) else { return BTreeMap::new() };
        let Some(settings) = listener.client_settings(&self.settings) else { return BTreeMap::new() };
        let (sender, responses) = mpsc::channel();
        for &(id, endpoints) in voters {
            let Some(address) = listener.address_of(id, endpoints).map(str::to_owned) else { continue };
            let (sender, settings, protocol) = (sender.clone(), settings.clone(), listener.protocol);
            // Detached, because a DNS lookup has no timeout. If the thread cannot start, the voter is left out.
            _ = thread::Builder::new().spawn(move || {
                if let Some(software) = query_voter(address, settings, protocol) {
                    _ = sender.send((id, software));
                }
            });
        }
        drop(sender);
        let deadline = Instant::now() + VOTER_TIMEOUT;
        let next = || responses.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok();
        std::iter::from_fn(next).collect()
    }

    fn negotiated_software(&mut self, target: Target) -> Option<Software> {
        let address = self.ensure_connected(target).ok()?;
        self.connections.get(&address)?.software().cloned()
    }

    fn controller_listener(&mut self, broker: i32) -> Option<ControllerListener> {
        let names =
            ["controller.listener.names", "listener.security.protocol.map", "controller.quorum.voters"];
        let resource = Resource { kind: ResourceKind::Broker, name: broker.to_string() };
        let settings = self.describe_configs(&resource, &names.map(str::to_owned)).ok()?;
        let [names, protocols, voters] =
            names.map(|name| settings.iter().find(|it| it.name == name)?.value.as_deref());
        ControllerListener::parse(names?, protocols?, voters.unwrap_or_default())
    }
}

fn query_voter(address: String, settings: ClientSettings, protocol: SecurityProtocol) -> Option<Software> {
    let mut client = Client::connect(&[address], VOTER_TIMEOUT, settings).ok()?;
    if protocol.uses_sasl() {
        // Any further request would count as a failed authentication.
        client.negotiated_software(Target::Any)
    } else {
        client.software_of(Target::Any)
    }
}

/// How a broker reaches the controllers.
struct ControllerListener {
    name: String,
    protocol: SecurityProtocol,
    /// The value of `controller.quorum.voters`.
    static_voters: String,
}

impl ControllerListener {
    fn parse(names: &str, protocols: &str, static_voters: &str) -> Option<Self> {
        let name = names.split(',').next()?.trim();
        // Kafka: a controller listener that the map lacks is plaintext.
        let protocol = value_of(name, ":", protocols.split(',')).unwrap_or("PLAINTEXT");
        let protocol = SecurityProtocol::from_name(&protocol.to_uppercase())?;
        Some(Self { name: name.to_owned(), protocol, static_voters: static_voters.to_owned() })
    }

    /// `None` if the listener needs TLS, and the client has no settings for it.
    fn client_settings(&self, of_brokers: &ClientSettings) -> Option<ClientSettings> {
        let tls = if self.protocol.is_encrypted() { Some(of_brokers.tls.clone()?) } else { None };
        Some(ClientSettings { tls, credentials: None, ..of_brokers.clone() })
    }

    /// A quorum reports no endpoints before Kafka 3.9.
    fn address_of<'a>(&'a self, id: i32, endpoints: &'a [String]) -> Option<&'a str> {
        value_of(&self.name, "://", endpoints.iter().map(String::as_str))
            .or_else(|| value_of(&id.to_string(), "@", self.static_voters.split(',')))
    }
}

fn value_of<'a>(key: &str, separator: &str, pairs: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut pairs = pairs.filter_map(|pair| pair.split_once(separator));
    pairs.find(|(it, _)| it.trim().eq_ignore_ascii_case(key)).map(|(_, value)| value.trim())
}

/// For all voters together. It is short, because firewalls often drop clients' packets to controllers.
const VOTER_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_reached_as_the_brokers_reach_them() {
        let listener =
            ControllerListener::parse("new,old", "OLD:PLAINTEXT, NEW:ssl", "1@a:1, 2@b:2").unwrap();
        assert_eq!(listener.address_of(1, &["OLD://c:3", "NEW://d:4"].map(str::to_owned)), Some("d:4"));
        assert_eq!([2, 3].map(|id| listener.address_of(id, &[])), [Some("b:2"), None]);
        assert!(listener.client_settings(&ClientSettings::default()).is_none());
    }
}
