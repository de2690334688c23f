//! How connections are encrypted and authenticated, as set by a Kafka client's properties file.
//!
//! No message quotes a value from that file, and no type that holds one derives `Debug` or `Serialize`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use rustls::ClientConfig;

use crate::failure::Failure;
use crate::properties;
use sasl::Sasl;
use settings::Settings;

mod jaas;
mod sasl;
mod scram;
mod settings;
mod tls;

#[derive(Debug, clap::Args)]
pub(crate) struct SecurityArgs {
    /// A Kafka client's properties file with the TLS and SASL settings for --bootstrap
    #[arg(short = 'F', long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl SecurityArgs {
    pub(crate) fn load(&self) -> Result<Security, Failure> {
        self.command_config.as_deref().map_or_else(|| Ok(Security::default()), Security::load)
    }
}

/// The default is plaintext without authentication.
#[derive(Clone, Default)]
pub(crate) struct Security {
    pub(super) tls: Option<Arc<ClientConfig>>,
    pub(super) sasl: Option<Arc<Sasl>>,
}

impl Security {
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let invalid = |why: String| Failure::usage(format!("{}: {why}", path.display()));
        let bytes = fs::read(path).map_err(|error| invalid(error.to_string()))?;
        let mut settings = Settings::parse(&properties::decode(&bytes));
        let security = Self::from_settings(&mut settings).map_err(invalid)?;
        let ignored = settings.remaining();
        if !ignored.is_empty() {
            eprintln!("warning: {}: ignored {}", path.display(), ignored.join(", "));
        }
        Ok(security)
    }

    fn from_settings(settings: &mut Settings) -> Result<Self, String> {
        // Kafka's default is PLAINTEXT, but then a typing error would measure the wrong protocol.
        let protocol = settings.take(&["security.protocol"]).unwrap_or_default();
        let (has_tls, has_sasl) = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => return Err("set security.protocol to PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".into()),
        };
        Ok(Self {
            tls: has_tls.then(|| tls::config(settings)).transpose()?.map(Arc::new),
            sasl: has_sasl.then(|| Sasl::from_settings(settings)).transpose()?.map(Arc::new),
        })
    }

    /// The protocol and the mechanism, which is all that results record. `None` for plaintext.
    pub(crate) fn name(&self) -> Option<String> {
        match (&self.tls, &self.sasl) {
            (None, None) => None,
            (Some(_), None) => Some("SSL".to_owned()),
            (None, Some(sasl)) => Some(format!("SASL_PLAINTEXT {}", sasl.mechanism())),
            (Some(_), Some(sasl)) => Some(format!("SASL_SSL {}", sasl.mechanism())),
        }
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name().as_deref().unwrap_or("PLAINTEXT"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_settings_are_rejected_without_their_values() {
        for (settings, expected) in [
            ("s3cret", "set security.protocol"),
            ("SSL\nssl.keystore.key=s3cret", "ssl.keystore.key is not supported"),
            ("SSL\nssl.truststore.location=/s3cret", "cannot read the trust store"),
            ("SSL\nssl.truststore.location=/dev/null", "convert a JKS or PKCS12 store"),
            ("SSL\nssl.enabled.protocols=s3cret", "TLSv1.2"),
            ("SASL_PLAINTEXT\nsasl.mechanism=s3cret", "set sasl.mechanism"),
            ("SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.password=s3cret", "sasl.username"),
            ("SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=M required password=\"s3cret", "form"),
            (
                "SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=s3cret",
                "file:",
            ),
        ] {
            let mut settings = Settings::parse(&format!("security.protocol={settings}"));
            let why = Security::from_settings(&mut settings).unwrap_err();
            assert!(why.contains(expected) && !why.contains("s3cret"), "{expected}: {why}");
        }
    }

    #[test]
    fn wrapped_secret_is_not_named_as_an_ignored_setting() {
        assert_eq!(Settings::parse("acks=1\nsecret\nczNjcmV0==").remaining(), ["acks", "line 2", "line 3"]);
    }
}
