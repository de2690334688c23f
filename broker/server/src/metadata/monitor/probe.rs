//! Opens a TCP connection to a broker's listener, and closes it without sending anything.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use client::peer::resolve;
use cluster::metadata::Endpoint;
use cluster::sessions::{ProbeOutcome, ProbeTarget};
use protocol::node::Address;
use reactor::host;
use reactor::timeout::with_timeout;

/// Shorter than the kernel's wait before it repeats a lost SYN, so that the next probe comes first.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(target: &ProbeTarget) -> ProbeOutcome {
    match target {
        ProbeTarget::Address(address) => connect(*address).await,
        ProbeTarget::Endpoints(endpoints) => find_open(endpoints).await,
    }
}

async fn find_open(endpoints: &[Endpoint]) -> ProbeOutcome {
    for endpoint in endpoints {
        let name = Address { host: endpoint.host.clone(), port: endpoint.port };
        let resolved = with_timeout(RESOLVE_TIMEOUT, resolve(&name)).await;
        for address in resolved.and_then(Result::ok).unwrap_or_default() {
            if let accepted @ ProbeOutcome::Accepted(_) = connect(address).await {
                return accepted;
            }
        }
    }
    ProbeOutcome::Inconclusive
}

async fn connect(address: SocketAddr) -> ProbeOutcome {
    match with_timeout(CONNECT_TIMEOUT, host().connect(address)).await {
        Some(Ok(connection)) => {
            connection.close();
            ProbeOutcome::Accepted(address)
        }
        Some(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ProbeOutcome::Refused,
        Some(Err(_)) | None => ProbeOutcome::Inconclusive,
    }
}
