//! The blocking client's TLS and SASL settings, read from Kafka's client properties.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use cluster::metadata::SecurityProtocol;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use security::client_properties;
use security::sasl::Mechanism;
use security::sasl::credentials::ClientCredentials;
use security::tls::configs;
use security::tls::failure::explain_io;
use security::tls::settings::SslSettings;

use crate::error::ClientError;

mod bearer;

/// The security settings for all connections of a client. The default is plaintext without authentication.
#[derive(Clone, Debug, Default)]
pub struct SecuritySettings {
    tls: Option<Arc<ClientConfig>>,
    pub(crate) credentials: Option<ClientCredentials>,
}

/// A plaintext or TLS stream.
pub(crate) enum Stream {
    Plain(TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl SecuritySettings {
    /// Reads a properties file and the stores that it names, and fetches an OAUTHBEARER token if needed.
    #[allow(clippy::disallowed_methods, reason = "the blocking client runs without a reactor")]
    pub fn read(file: &Path) -> Result<Self, ClientError> {
        let path = file.display().to_string();
        let invalid = |why: String| ClientError::Properties { path: path.clone(), why };
        let bytes = std::fs::read(file).map_err(|error| invalid(error.to_string()))?;
        let properties = client_properties::read(&path, &bytes).map_err(invalid)?;
        Self::of(&properties).map_err(invalid)
    }

    fn of(properties: &BTreeMap<String, String>) -> Result<Self, String> {
        let protocol = properties.get("security.protocol").map_or("PLAINTEXT", |text| text.trim());
        let protocol = SecurityProtocol::from_name(protocol)
            .ok_or_else(|| format!("`security.protocol`: {protocol} is not a valid security protocol"))?;
        let tls = protocol.is_encrypted().then(|| tls_config(properties)).transpose()?;
        let credentials = protocol.uses_sasl().then(|| {
            // Kafka: GSSAPI is the clients' default mechanism.
            let mechanism = properties.get("sasl.mechanism").map_or("GSSAPI", |text| text.trim());
            match Mechanism::from_name(mechanism) {
                Some(Mechanism::OauthBearer) => Ok(ClientCredentials::bearer(bearer::token(properties)?)),
                _ => ClientCredentials::of(mechanism, properties.get("sasl.jaas.config").map(String::as_str)),
            }
        });
        Ok(Self { tls, credentials: credentials.transpose()? })
    }

    /// Wraps the stream in TLS, if configured. The broker's certificate must match the host in `address`.
    pub(crate) fn wrap(&self, stream: TcpStream, address: &str) -> io::Result<Stream> {
        let Some(config) = &self.tls else { return Ok(Stream::Plain(stream)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
        Ok(Stream::Encrypted(Box::new(StreamOwned::new(session, stream))))
    }
}

fn tls_config(properties: &BTreeMap<String, String>) -> Result<Arc<ClientConfig>, String> {
    // Kafka: host names are verified unless the setting is empty.
    let default = |name: &str| (name == "ssl.endpoint.identification.algorithm").then(|| "https".to_owned());
    let settings = SslSettings::from_settings(|name| properties.get(name).cloned().or_else(|| default(name)));
    let settings = settings.map_err(|(setting, why)| format!("`{setting}`: {why}"))?;
    configs::client(&settings).map_err(|error| error.to_string())
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(into),
            Self::Encrypted(stream) => stream.read(into).map_err(explain_io),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(bytes),
            Self::Encrypted(stream) => stream.write(bytes).map_err(explain_io),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Encrypted(stream) => stream.flush().map_err(explain_io),
        }
    }
}
