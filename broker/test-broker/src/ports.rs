//! Ports that no two tests share.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};

/// The ports are below the kernel's ephemeral range, so no outgoing connection takes one before the broker
/// binds it, or while the broker restarts.
const FIRST_PORT: u32 = 12_000;
const PORTS: u32 = 20_000;

/// Returns an unused loopback address, a different one on each call.
pub fn free_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let index = (std::process::id() * 97 + NEXT.fetch_add(1, Ordering::Relaxed)) % PORTS;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, (FIRST_PORT + index) as u16));
        if is_free(address) {
            return address;
        }
    }
}

/// Binds without listening. A child that another test is spawning may hold a copy of the socket for a moment,
/// and a listening copy would keep the broker from binding.
fn is_free(address: SocketAddr) -> bool {
    let socket = net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let socket = socket.expect("a socket can be created");
    sockopt::set_socket_reuseaddr(&socket, true).expect("the socket is open");
    net::bind(&socket, &address).is_ok()
}
