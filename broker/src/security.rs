//! SASL authentication, client and server side. The mechanisms map bytes to bytes; anything they need to look
//! up is passed in.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use reactor::Host;

pub(crate) mod auth_state;
pub(crate) mod client;
pub(crate) mod exchange;
pub(crate) mod gssapi;
pub(crate) mod jwt;
mod oauthbearer;
pub(crate) mod plain;
pub(crate) mod scram;
pub(crate) mod token;

/// Generates an unpredictable, printable nonce.
pub(crate) fn nonce(host: &dyn Host) -> String {
    let random: Vec<u8> = (0..3).flat_map(|_| host.random().to_be_bytes()).collect();
    STANDARD_NO_PAD.encode(random)
}
