//! A simulated network with delays, partitions and packet loss. Each connection keeps its order, as in TCP;
//! there is no ordering between connections.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use protocol::crc32c::crc32c;
use reactor::{Socket, Stream};

use crate::links::{Link, Links, WINDOW_BYTES_MIN};
use crate::timeline::Timeline;

pub(crate) type SharedNetwork = Rc<RefCell<Network>>;

pub(crate) struct Network {
    timeline: Timeline,
    /// For the events that deliver packets.
    this: Weak<RefCell<Self>>,
    listening: BTreeMap<SocketAddr, Listening>,
    /// The two ends of a connection have consecutive numbers, the first of them even.
    ends: BTreeMap<u64, End>,
    connections: u64,
    /// Network partitions: no packet gets from the first address to the second.
    partitions: BTreeSet<(IpAddr, IpAddr)>,
    /// Hosts without power. Unlike a host whose process was killed, they do not even refuse connections.
    powered_off: BTreeSet<IpAddr>,
    pub(crate) links: Links,
}

#[derive(Default)]
pub(crate) struct Listening {
    process: u64,
    /// Until then the port is only bound.
    pub(crate) is_open: bool,
    pub(crate) arrived: VecDeque<Socket>,
    pub(crate) waker: Option<Waker>,
}

/// One side of a connection.
pub(crate) struct End {
    /// The process that owns this end.
    process: u64,
    local: SocketAddr,
    peer: SocketAddr,
    link: Link,
    /// Packets in flight to this end, in order, each with the earliest time of its arrival.
    in_flight: VecDeque<(u64, Packet)>,
    /// How often the first packet in flight has been retransmitted.
    retransmissions: u32,
    pub(crate) arrived: VecDeque<Bytes>,
    /// The bytes in flight plus those that have arrived and are unread.
    bytes: usize,
    window_bytes: usize,
    pub(crate) state: State,
    pub(crate) reader: Option<Waker>,
    /// Wakes the peer's writer when the window has space again.
    pub(crate) writer: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    /// The peer has closed its end.
    Finished,
    /// Reads and writes fail.
    Broken(ErrorKind),
    /// Closed locally. A peer that still sends gets a reset.
    Closed,
    /// The host lost power, so it has closed nothing and has forgotten the connection.
    Silent,
}

pub(crate) enum Packet {
    Data(Bytes),
    Finish,
    Reset,
}

/// What happens to the connections of a process that dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Teardown {
    /// The kernel closes them.
    Closed,
    /// The host went down too, so its peers are left with half-open connections.
    Silent,
}

impl End {
    fn new(process: u64, local: SocketAddr, peer: SocketAddr, link: Link) -> Self {
        Self {
            process,
            local,
            peer,
            link,
            in_flight: VecDeque::new(),
            retransmissions: 0,
            arrived: VecDeque::new(),
            bytes: 0,
            window_bytes: WINDOW_BYTES_MIN,
            state: State::Open,
            reader: None,
            writer: None,
        }
    }

    /// Frees window space for the bytes that the reader has consumed.
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.bytes -= bytes;
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    /// The local and the peer address.
    pub(crate) fn addresses(&self) -> (SocketAddr, SocketAddr) {
        (self.local, self.peer)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= self.window_bytes && self.state != State::Closed
    }
}

impl Network {
    pub(crate) fn shared(timeline: Timeline) -> SharedNetwork {
        Rc::new_cyclic(|this| {
            RefCell::new(Self {
                timeline,
                this: this.clone(),
                listening: BTreeMap::new(),
                ends: BTreeMap::new(),
                connections: 0,
                partitions: BTreeSet::new(),
                powered_off: BTreeSet::new(),
                links: Links::default(),
            })
        })
    }

    pub(crate) fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    pub(crate) fn bind(&mut self, process: u64, address: SocketAddr) -> io::Result<()> {
        if self.listening.contains_key(&address) {
            return Err(ErrorKind::AddrInUse.into());
        }
        self.listening.insert(address, Listening { process, ..Listening::default() });
        Ok(())
    }

    /// Returns `None` if the process no longer listens on the address.
    pub(crate) fn listening(&mut self, process: u64, address: SocketAddr) -> Option<&mut Listening> {
        self.listening.get_mut(&address).filter(|it| it.process == process)
    }

    /// Closes the listening socket, and the connections that it has not accepted.
    pub(crate) fn stop_listening(&mut self, process: u64, address: SocketAddr) {
        let Some(listening) = self.listening(process, address) else { return };
        for socket in std::mem::take(&mut listening.arrived) {
            if let Stream::Simulated(number) = socket.stream {
                self.close(number);
            }
        }
        self.listening.remove(&address);
    }

    pub(crate) fn set_power(&mut self, host: IpAddr, is_on: bool) {
        if is_on {
            self.powered_off.remove(&host);
        } else {
            self.powered_off.insert(host);
        }
    }

    pub(crate) fn set_partition(&mut self, from: IpAddr, to: IpAddr, is_on: bool) {
        if is_on {
            self.partitions.insert((from, to));
        } else {
            self.partitions.remove(&(from, to));
        }
    }

    pub(crate) fn heal(&mut self) {
        self.links = Links::default();
        self.partitions.clear();
    }

    /// Resets every connection of an address, on both sides.
    pub(crate) fn break_connections(&mut self, address: IpAddr) {
        let numbers = self.ends.iter().filter(|(_, end)| end.local.ip() == address);
        let numbers: Vec<u64> = numbers.map(|(number, _)| *number).collect();
        for number in numbers {
            self.arrive(number, Packet::Reset);
            self.arrive(number ^ 1, Packet::Reset);
        }
    }

    pub(crate) fn drops_packets(&self, from: IpAddr, to: IpAddr) -> bool {
        self.partitions.contains(&(from, to)) || self.powered_off.contains(&to)
    }

    /// Queues a new connection for the listener to accept. Returns the number of the caller's end.
    pub(crate) fn connect(&mut self, process: u64, from: IpAddr, to: SocketAddr) -> io::Result<u64> {
        let number = 2 * self.connections;
        let local = SocketAddr::new(from, 1024 + (self.connections % 60_000) as u16);
        let listening =
            self.listening.get_mut(&to).filter(|it| it.is_open).ok_or(ErrorKind::ConnectionRefused)?;
        listening.arrived.push_back(Socket { stream: Stream::Simulated(number + 1), peer: local, local: to });
        listening.waker.take().into_iter().for_each(Waker::wake);
        self.connections += 1;
        self.ends.insert(number + 1, End::new(listening.process, to, local, (from, to)));
        self.ends.insert(number, End::new(process, local, to, (from, to)));
        Ok(number)
    }

    /// Returns `None` once both ends are closed.
    pub(crate) fn end(&mut self, number: u64) -> Option<&mut End> {
        self.ends.get_mut(&number)
    }

    /// The peer of a connection that a process has left open, and on which nothing has arrived although it
    /// still could.
    pub(crate) fn peer_without_response(&self, process: u64) -> Option<SocketAddr> {
        let is_intact = |end: &End| end.state == State::Open && end.retransmissions <= ATTEMPTS_MAX;
        let mut waiting = self.ends.iter().filter(|(number, end)| {
            let peer_is_intact = self.ends.get(&(*number ^ 1)).is_some_and(is_intact);
            end.process == process && end.arrived.is_empty() && is_intact(end) && peer_is_intact
        });
        waiting.next().map(|(_, end)| end.peer)
    }

    /// Closes all sockets of a dead process, or leaves them half-open.
    pub(crate) fn abandon(&mut self, process: u64, teardown: Teardown) {
        self.listening.retain(|_, listening| listening.process != process);
        let numbers = self.ends.iter().filter(|(_, end)| end.process == process);
        let numbers: Vec<u64> = numbers.map(|(number, _)| *number).collect();
        for number in numbers {
            match teardown {
                Teardown::Closed => self.close(number),
                Teardown::Silent => {
                    self.ends.get_mut(&number).into_iter().for_each(|it| it.state = State::Silent)
                }
            }
        }
    }

    /// Closes both directions. Data written earlier still arrives, unless this end has unread data.
    pub(crate) fn close(&mut self, number: u64) {
        let Some(end) = self.ends.get_mut(&number) else { return };
        if matches!(end.state, State::Closed | State::Silent) {
            return;
        }
        let has_unread = !end.arrived.is_empty();
        end.arrived.clear();
        self.set_state(number, State::Closed);
        if self.ends.get(&(number ^ 1)).is_some_and(|peer| peer.state == State::Closed) {
            self.ends.remove(&number);
            self.ends.remove(&(number ^ 1));
            return;
        }
        self.send(number ^ 1, if has_unread { Packet::Reset } else { Packet::Finish });
    }

    /// Changes the state of an end and wakes the tasks that wait to read or write there.
    fn set_state(&mut self, number: u64, state: State) {
        if let Some(end) = self.ends.get_mut(&number) {
            end.state = state;
            end.reader.take().into_iter().chain(end.writer.take()).for_each(Waker::wake);
        }
        let peer = self.ends.get_mut(&(number ^ 1));
        peer.and_then(|peer| peer.writer.take()).into_iter().for_each(Waker::wake);
    }

    /// Queues a packet for delivery to an end.
    pub(crate) fn send(&mut self, to: u64, packet: Packet) {
        // Packets that follow lost bytes never arrive.
        let Some(end) = self.ends.get_mut(&to).filter(|end| end.retransmissions <= ATTEMPTS_MAX) else {
            return;
        };
        let bytes = if let Packet::Data(bytes) = &packet { bytes.len() } else { 0 };
        end.bytes += bytes;
        end.window_bytes = self.links.window_bytes(end.link, end.local.ip());
        let due_ns = self.links.enqueue(end.link, end.local.ip(), bytes, self.timeline.now_ns());
        end.in_flight.push_back((due_ns, packet));
        if end.in_flight.len() == 1 {
            self.deliver_after(to, self.time_until(due_ns) + random_latency(&self.timeline));
        }
    }

    fn time_until(&self, due_ns: u64) -> Duration {
        Duration::from_nanos(due_ns.saturating_sub(self.timeline.now_ns()))
    }

    fn deliver_after(&self, to: u64, delay: Duration) {
        let this = self.this.clone();
        self.timeline.after(delay, move || {
            if let Some(this) = this.upgrade() {
                this.borrow_mut().deliver(to);
            }
        });
    }

    /// Delivers the first packet in flight, or retransmits it if it is dropped.
    fn deliver(&mut self, to: u64) {
        let is_dropped = self.ends.get(&to).is_some_and(|end| {
            self.links.is_cut(end.link) || self.drops_packets(end.peer.ip(), end.local.ip())
        });
        let Some(end) = self.ends.get_mut(&to) else { return };
        if is_dropped {
            end.retransmissions += 1;
            if end.retransmissions <= ATTEMPTS_MAX {
                let timeout = RETRANSMIT_TIMEOUT * (1 << end.retransmissions);
                return self.deliver_after(to, timeout);
            }
            // Only the sender notices the timeout.
            end.in_flight.clear();
            if self.ends.get(&(to ^ 1)).is_some_and(|sender| sender.state != State::Closed) {
                self.set_state(to ^ 1, State::Broken(ErrorKind::TimedOut));
            }
            return;
        }
        end.retransmissions = 0;
        let Some((_, packet)) = end.in_flight.pop_front() else { return };
        if let Some(&(due_ns, _)) = end.in_flight.front() {
            self.deliver_after(
                to,
                self.time_until(due_ns) + Duration::from_micros(1 + self.timeline.below(100)),
            );
        }
        self.arrive(to, packet);
    }

    fn arrive(&mut self, to: u64, packet: Packet) {
        let Some(end) = self.ends.get_mut(&to) else { return };
        match (end.state, packet) {
            (State::Open, Packet::Data(bytes)) => {
                self.timeline.add_to_digest(&crc32c(&bytes).to_le_bytes());
                end.arrived.push_back(bytes);
                end.reader.take().into_iter().for_each(Waker::wake);
            }
            (State::Open, Packet::Finish) => self.set_state(to, State::Finished),
            (State::Open | State::Finished, Packet::Reset) => {
                end.arrived.clear();
                self.set_state(to, State::Broken(ErrorKind::ConnectionReset));
            }
            // The host of a silent end has restarted, or nothing would arrive.
            (State::Closed | State::Silent, Packet::Data(_)) => self.send(to ^ 1, Packet::Reset),
            _ => {}
        }
    }
}

/// A random network latency: usually short, occasionally long.
pub(crate) fn random_latency(timeline: &Timeline) -> Duration {
    let us = if timeline.is_outlier(20) { timeline.below(20_000) } else { 20 + timeline.below(300) };
    Duration::from_micros(us)
}

/// A sender gives up after this many attempts, with exponential backoff between them.
pub(crate) const ATTEMPTS_MAX: u32 = 8;
pub(crate) const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(50);
