//! Checks that the listeners' addresses exist on this host. Nothing listens, so a running broker is not
//! disturbed.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};

use config::Config;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use server::ServerError;

/// Fails if an address cannot be bound. A port in use is no error, because its owner may stop first.
pub(super) fn check(config: &Config) -> Result<(), ServerError> {
    match failures(config).find(|(kind, _)| *kind != ErrorKind::AddrInUse) {
        Some((_, error)) => Err(error),
        None => Ok(check_http_ports(config)?),
    }
}

/// Fails if the broker's other ports take every address that an HTTP port could use.
fn check_http_ports(config: &Config) -> io::Result<()> {
    let mut owners = Vec::new();
    for (setting, http) in config.http_ports() {
        let wanted = http.addresses()?;
        let Some(port) = wanted.first().map(SocketAddr::port).filter(|port| *port != 0) else { continue };
        for listener in config.listeners.iter().filter(|listener| listener.port == port) {
            owners.push((format!("listener {listener}"), listener.addresses()?));
        }
        for (owner, taken) in &owners {
            if wanted.iter().all(|a| taken.iter().any(|b| b.port() == port && (covers(a, b) || covers(b, a))))
            {
                return Err(io::Error::other(format!(
                    "cannot serve HTTP on {http}: {owner} has the same port; change `{setting}`"
                )));
            }
        }
        owners.push((format!("`{setting}`"), wanted));
    }
    Ok(())
}

/// Whether a socket that is bound to `wide` receives the connections to `other`.
fn covers(wide: &SocketAddr, other: &SocketAddr) -> bool {
    wide.ip() == other.ip() || (wide.ip().is_unspecified() && (wide.is_ipv6() || other.is_ipv4()))
}

/// Returns a warning for each port that another process listens on.
pub(super) fn in_use(config: &Config) -> Vec<String> {
    let in_use = failures(config).filter(|(kind, _)| *kind == ErrorKind::AddrInUse);
    in_use.map(|(_, error)| format!("{error}; stop the process that uses the port first")).collect()
}

fn failures(config: &Config) -> impl Iterator<Item = (ErrorKind, ServerError)> + '_ {
    let of_listeners = config.listeners.iter().filter_map(|listener| {
        let source = listener.addresses().and_then(bind_any).err()?;
        Some((source.kind(), ServerError::Listen { address: listener.to_string(), source }))
    });
    let of_http = config.http_ports().filter_map(|(_, http)| {
        let error = http.addresses().and_then(bind_any).err()?;
        Some((error.kind(), io::Error::other(format!("cannot serve HTTP on {http}: {error}")).into()))
    });
    of_listeners.chain(of_http)
}

/// Whether an interface of this host has the address.
pub(super) fn is_local(address: SocketAddr) -> bool {
    bind(SocketAddr::new(address.ip(), 0)).is_ok()
}

/// One address is enough: a name may resolve to an address family that this host lacks.
fn bind_any(addresses: Vec<SocketAddr>) -> io::Result<()> {
    let mut first_error = None;
    for address in addresses {
        match bind(address) {
            Err(error) if error.kind() != ErrorKind::AddrInUse => _ = first_error.get_or_insert(error),
            bound => return bound,
        }
    }
    first_error.map_or(Ok(()), Err)
}

fn bind(mut address: SocketAddr) -> io::Result<()> {
    // A listener on all interfaces also works without IPv6.
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    Ok(net::bind(&socket, &address)?)
}
