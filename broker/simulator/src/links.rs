//! Links that are cut, slow or narrow.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The connections that a host opens to one listener, with their packets in both directions.
pub(crate) type Link = (IpAddr, SocketAddr);

#[derive(Default)]
pub(crate) struct Links {
    cut: BTreeSet<Link>,
    round_trips: BTreeMap<Link, Duration>,
    /// By receiving host.
    bottlenecks: BTreeMap<IpAddr, Bottleneck>,
}

/// A queue that all packets to a host share.
struct Bottleneck {
    bytes_per_second: u64,
    free_at_ns: u64,
}

impl Links {
    pub(crate) fn set_cut(&mut self, link: Link, is_cut: bool) {
        if is_cut {
            self.cut.insert(link);
        } else {
            self.cut.remove(&link);
        }
    }

    pub(crate) fn set_round_trip(&mut self, link: Link, added: Duration) {
        self.round_trips.insert(link, added);
    }

    pub(crate) fn set_bandwidth(&mut self, to: IpAddr, bytes_per_second: Option<u64>) {
        match bytes_per_second {
            Some(bytes_per_second) => {
                self.bottlenecks.insert(to, Bottleneck { bytes_per_second, free_at_ns: 0 })
            }
            None => self.bottlenecks.remove(&to),
        };
    }

    pub(crate) fn is_cut(&self, link: Link) -> bool {
        self.cut.contains(&link)
    }

    /// The added delay in each direction.
    pub(crate) fn delay(&self, link: Link) -> Duration {
        self.round_trips.get(&link).map_or(Duration::ZERO, |round_trip| *round_trip / 2)
    }

    /// The most bytes that may be in flight or unread. As in TCP, it grows with the bandwidth-delay product.
    pub(crate) fn window_bytes(&self, link: Link, to: IpAddr) -> usize {
        let rate = self.bottlenecks.get(&to).map_or(BYTES_PER_SECOND, |it| it.bytes_per_second);
        WINDOW_BYTES_MIN + (self.delay(link).as_secs_f64() * rate as f64) as usize
    }

    /// Queues a packet for one of the link's hosts. Returns the earliest time of its arrival.
    pub(crate) fn enqueue(&mut self, link: Link, to: IpAddr, bytes: usize, now_ns: u64) -> u64 {
        let is_local = link.0 == link.1.ip();
        let sent_ns = self.bottlenecks.get_mut(&to).filter(|_| !is_local).map_or(now_ns, |it| {
            it.free_at_ns = it.free_at_ns.max(now_ns) + bytes as u64 * 1_000_000_000 / it.bytes_per_second;
            it.free_at_ns
        });
        sent_ns + self.delay(link).as_nanos() as u64
    }
}

pub(crate) const WINDOW_BYTES_MIN: usize = 128 << 10;
const BYTES_PER_SECOND: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_share_a_bottleneck_but_not_a_delay() {
        let [one, two, three] = [1, 2, 3].map(|id| IpAddr::from([10, 0, 0, id]));
        let [far, near] = [two, three].map(|host| (one, SocketAddr::new(host, 9092)));
        let mut links = Links::default();
        links.set_round_trip(far, Duration::from_millis(20));
        links.set_bandwidth(one, Some(1_000_000));
        let packets = [(far, two), (far, two), (far, one), (near, one), (near, three)];
        assert_eq!(
            packets.map(|(link, to)| links.enqueue(link, to, 1000, 0) / 1_000_000),
            [10, 10, 11, 2, 0]
        );
    }
}
