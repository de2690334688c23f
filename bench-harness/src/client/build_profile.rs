//! Recognizes a running Millstream broker that was built without optimization.

use std::time::Duration;

use protocol::messages::{DescribeActivityRequest, DescribeActivityResponse};

use super::admin::with_port;
use super::connection::Connection;
use super::security::Security;

/// The name under which a binary reports Cargo's default profile.
pub(crate) const UNOPTIMIZED: &str = "debug";
/// Millstream lists its private APIs only for this client software. Other brokers get only ApiVersions.
const SOFTWARE_NAME: &str = "millstream";
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns [`UNOPTIMIZED`] if the first reachable bootstrap server reports that. Other profiles cannot be
/// told apart over the network.
pub(crate) fn detect(bootstrap: &str, security: &Security) -> Option<String> {
    let open = |address| Connection::open_as(SOFTWARE_NAME, &with_port(address), security, TIMEOUT).ok();
    let mut connection = bootstrap.split(',').find_map(open)?;
    let response: DescribeActivityResponse = connection.call(&DescribeActivityRequest::default(), 0).ok()?;
    response.version.ends_with("(unoptimized)").then(|| UNOPTIMIZED.to_owned())
}
