//! How connections are encrypted and authenticated, as set by a Kafka client's properties file.
//!
//! The `security` crate reads the stores and implements the mechanisms. No message quotes a value from the
//! file, except the path of a store that exists.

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
            ("SSL\nssl.crl.location=s3cret", "ssl.crl.location is not supported"),
            ("SSL\nssl.truststore.certificates=s3cret", "no certificate"),
            ("SSL\nssl.truststore.location=/s3cret", "cannot read the trust store"),
            ("SSL\nssl.truststore.location=/dev/null", "neither PEM nor PKCS12 nor JKS"),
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
    fn stores_are_read_in_every_format() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../broker/tests/fixtures/tls");
        for stores in [
            "ssl.keystore.location=@/server.jks\nssl.truststore.location=@/server.jks",
            "ssl.keystore.location=@/server.p12",
            // The type and the passwords are left over from a conversion.
            "ssl.keystore.location=@/server.pem\nssl.keystore.type=JKS\nssl.key.password=x",
            "ssl.certificate.location=@/server.pem\nssl.key.location=@/server.pem",
        ] {
            let text = format!(
                "security.protocol=SSL\nssl.ca.location=@/ca.pem\nssl.keystore.password=changeit\n\
                 ssl.truststore.password=changeit\n{stores}"
            );
            let mut settings = Settings::parse(&text.replace('@', directory));
            let config = Security::from_settings(&mut settings).unwrap().tls.unwrap();
            assert!(
                config.client_auth_cert_resolver.has_certs() && settings.remaining().is_empty(),
                "{stores}"
            );
        }
    }

    #[test]
    fn certificates_that_are_commented_out_are_skipped() {
        let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/../broker/tests/fixtures/tls/server.pem");
        let (pem, directory) = (fs::read_to_string(fixture).unwrap(), crate::target::tests::scratch("pem"));
        let path = directory.join("store.pem");
        fs::write(&path, format!("# {}\n{pem}", pem.replace('\n', "\n# "))).unwrap();
        for key in ["", "ssl.key.location=@"] {
            let text = format!("security.protocol=SSL\nssl.ca.location=@\nssl.certificate.location=@\n{key}");
            Security::from_settings(&mut Settings::parse(&text.replace('@', path.to_str().unwrap())))
                .unwrap();
        }
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn wrapped_secret_is_not_named_as_an_ignored_setting() {
        assert_eq!(Settings::parse("acks=1\nsecret\nczNjcmV0==").remaining(), ["acks", "line 2", "line 3"]);
    }
}
