//! The ACL entries of one principal on one resource pattern, indexed by host.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::collections::BTreeMap;
use std::ops::Bound;

use protocol::ids::Uuid;

use super::codes::{Operation, PermissionType, WILDCARD};
use super::patterns::Content;

#[derive(Clone, Debug, Default)]
pub(super) struct HostEntries {
    /// Entries for the host `*`, the common case.
    any_host: Vec<AclEntry>,
    by_network: BTreeMap<Network, Vec<AclEntry>>,
}

/// The fields of an ACL that are not implied by its position in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AclEntry {
    pub(super) id: Uuid,
    pub(super) operation: Operation,
    pub(super) permission: PermissionType,
}

/// An IP address or a CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network {
    bits: u8,
    address: IpAddr,
}

/// The host of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Any,
    Network(Network),
}

impl HostEntries {
    /// Visits the entries that apply to a client address.
    pub(super) fn visit(&self, address: IpAddr, mut visitor: impl FnMut(&AclEntry)) {
        self.any_host.iter().for_each(&mut visitor);
        let mut lengths = self.by_network.range::<Network, _>(..);
        // One lookup per distinct prefix length, however many networks have that length.
        while let Some((&Network { bits, .. }, _)) = lengths.next() {
            if let Some(rules) = Network::of(address, bits).and_then(|network| self.by_network.get(&network))
            {
                rules.iter().for_each(&mut visitor);
            }
            let last = Network { bits, address: IpAddr::V6(Ipv6Addr::from_bits(u128::MAX)) };
            lengths = self.by_network.range((Bound::Excluded(last), Bound::Unbounded));
        }
    }

    pub(super) fn at(&self, host: Host) -> &[AclEntry] {
        match host {
            Host::Any => &self.any_host,
            Host::Network(network) => self.by_network.get(&network).map_or(&[], |rules| rules),
        }
    }

    pub(super) fn add(&mut self, host: Host, rule: AclEntry) {
        match host {
            Host::Any => self.any_host.push(rule),
            Host::Network(network) => self.by_network.entry(network).or_default().push(rule),
        }
    }

    pub(super) fn remove(&mut self, host: Host, id: Uuid) {
        match host {
            Host::Any => self.any_host.retain(|rule| rule.id != id),
            Host::Network(network) => {
                let Some(rules) = self.by_network.get_mut(&network) else { return };
                rules.retain(|rule| rule.id != id);
                if rules.is_empty() {
                    self.by_network.remove(&network);
                }
            }
        }
    }
}

impl Content for HostEntries {
    fn is_empty(&self) -> bool {
        self.any_host.is_empty() && self.by_network.is_empty()
    }
}

impl Host {
    /// Returns `None` for a host name. Kafka does not resolve names here, so such an ACL never matches.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            WILDCARD => Some(Self::Any),
            text if text.contains('/') => Network::parse(text).ok().map(Self::Network),
            text => {
                let address = text.parse::<IpAddr>().ok()?;
                Network::of(address, if address.is_ipv4() { 32 } else { 128 }).map(Self::Network)
            }
        }
    }
}

impl Network {
    /// Parses CIDR notation, such as `10.0.0.0/8`.
    ///
    /// # Errors
    /// Kafka's error message.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parse_error = || format!("Could not parse [{text}]");
        let (address, bits) = text.split_once('/').ok_or_else(parse_error)?;
        if address.contains(':') {
            let bits: i32 = bits.parse().map_err(|_| format!("{} - invalid prefix length", parse_error()))?;
            let network = u8::try_from(bits).ok().filter(|bits| *bits <= 128);
            let bits = network
                .ok_or_else(|| format!("{} - prefix length must be between 0 and 128", parse_error()))?;
            let parsed = address.parse::<Ipv6Addr>().map_err(|_| format!("Could not parse [{address}]"))?;
            // Java treats IPv4-mapped addresses as IPv4.
            if parsed.to_ipv4_mapped().is_some() {
                return Err(format!("Could not parse [{address}] - not an IPv6 address"));
            }
            return Self::of(parsed.into(), bits).ok_or_else(parse_error);
        }
        let number = |text: &str, digits, max| match text.parse::<u16>() {
            Ok(number) if text.len() <= digits && text.bytes().all(|byte| byte.is_ascii_digit()) => {
                let number = u8::try_from(number).ok().filter(|number| *number <= max);
                number.ok_or_else(|| format!("Value [{text}] not in range [0,{max}]"))
            }
            _ => Err(parse_error()),
        };
        let parts = address.split('.').map(|part| number(part, 3, u8::MAX)).collect::<Result<Vec<_>, _>>()?;
        let parts: [u8; 4] = parts.try_into().map_err(|_| parse_error())?;
        Self::of(Ipv4Addr::from(parts).into(), number(bits, 2, 32)?).ok_or_else(parse_error)
    }

    /// Returns `None` if `bits` exceeds the width of the address.
    fn of(address: IpAddr, bits: u8) -> Option<Self> {
        let host_bits = |width: u32| width.checked_sub(bits.into());
        let address = match address {
            IpAddr::V4(it) => {
                let mask = u32::MAX.checked_shl(host_bits(Ipv4Addr::BITS)?).unwrap_or(0);
                IpAddr::V4(Ipv4Addr::from_bits(it.to_bits() & mask))
            }
            IpAddr::V6(it) => {
                let mask = u128::MAX.checked_shl(host_bits(Ipv6Addr::BITS)?).unwrap_or(0);
                IpAddr::V6(Ipv6Addr::from_bits(it.to_bits() & mask))
            }
        };
        Some(Self { bits, address })
    }
}
