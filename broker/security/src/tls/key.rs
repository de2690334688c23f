//! The TLS configuration of a server or client, reloaded when its files or settings change.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ClientConfig;

use super::configs::{self, ServerConfigs};
use super::settings::{SslSettings, Store};
use super::stores::StoreError;
use crate::secret::Secret;

#[derive(Clone, Debug)]
pub struct TlsKey<Config = ServerConfigs> {
    pub config: Arc<Config>,
    pub settings: Arc<SslSettings>,
    /// The state of the stores at the last load attempt.
    fingerprint: Arc<Fingerprint>,
    read: fn(&SslSettings) -> Result<Arc<Config>, StoreError>,
}

/// The inputs that can change while the broker runs.
#[derive(Debug, PartialEq)]
struct Fingerprint {
    stores: [(Store, Option<FileStamp>); 2],
    key_password: Secret,
}

/// A file's inode, size and ctime. The mtime is unsuitable: tools copy it from other files, and it does not
/// change when a file becomes readable.
type FileStamp = (u64, u64, i64, i64);

impl TlsKey {
    /// Loads a server configuration. Blocks on file I/O.
    pub fn for_server(settings: SslSettings) -> Result<Self, StoreError> {
        Self::new(settings, configs::server)
    }
}

impl TlsKey<ClientConfig> {
    /// Loads a client configuration. Blocks on file I/O.
    pub fn for_client(settings: SslSettings) -> Result<Self, StoreError> {
        Self::new(settings, configs::client)
    }
}

impl<Config> TlsKey<Config> {
    fn new(
        settings: SslSettings,
        read: fn(&SslSettings) -> Result<Arc<Config>, StoreError>,
    ) -> Result<Self, StoreError> {
        // Order: take the fingerprint first, so that a write during loading is detected next time.
        let fingerprint = fingerprint_of(&settings).into();
        Ok(Self { config: read(&settings)?, settings: settings.into(), fingerprint, read })
    }

    /// Reloads the stores if they have changed, and returns whether they had. Unusable stores are reported
    /// once, and the previous keys stay in use. Blocks on file I/O.
    pub fn reload(&mut self, settings: SslSettings) -> Result<bool, StoreError> {
        let now = fingerprint_of(&settings);
        if *self.fingerprint == now {
            return Ok(false);
        }
        (self.fingerprint, self.settings) = (now.into(), settings.into());
        self.config = (self.read)(&self.settings)?;
        Ok(true)
    }
}

/// Blocks on file I/O.
fn fingerprint_of(settings: &SslSettings) -> Fingerprint {
    let stamp = |path: &PathBuf| {
        std::fs::metadata(path).ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()))
    };
    let with_stamp = |store: &Store| (store.clone(), store.location.as_ref().and_then(stamp));
    Fingerprint {
        stores: [&settings.key_store, &settings.trust_store].map(with_stamp),
        key_password: settings.key_password.clone(),
    }
}
