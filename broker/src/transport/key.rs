//! The TLS configuration of a server or client, reloaded when its files or settings change.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ClientConfig;

use super::settings::{Secret, SslSettings, Store};
use super::sides::{self, ServerSide};
use super::stores::StoreError;

#[derive(Clone, Debug)]
pub(crate) struct Key<Side = ServerSide> {
    pub(crate) side: Arc<Side>,
    pub(crate) settings: Arc<SslSettings>,
    /// The state of the stores at the last load attempt.
    seen: Arc<Seen>,
    read: fn(&SslSettings) -> Result<Arc<Side>, StoreError>,
}

/// The inputs that can change while the broker runs.
#[derive(Debug, PartialEq)]
struct Seen {
    stores: [(Store, Option<Stamp>); 2],
    key_password: Secret,
}

/// A file's inode, size and ctime. The mtime is unsuitable: tools copy it from other files, and it does not
/// change when a file becomes readable.
type Stamp = (u64, u64, i64, i64);

impl Key {
    /// Loads a server configuration. Blocks on file I/O.
    pub(crate) fn of_server(settings: SslSettings) -> Result<Self, StoreError> {
        Self::new(settings, sides::server)
    }
}

impl Key<ClientConfig> {
    /// Loads a client configuration. Blocks on file I/O.
    pub(crate) fn of_client(settings: SslSettings) -> Result<Self, StoreError> {
        Self::new(settings, sides::client)
    }
}

impl<Side> Key<Side> {
    fn new(
        settings: SslSettings,
        read: fn(&SslSettings) -> Result<Arc<Side>, StoreError>,
    ) -> Result<Self, StoreError> {
        // Order: take the fingerprint first, so that a write during loading is detected next time.
        let seen = look_at(&settings).into();
        Ok(Self { side: read(&settings)?, settings: settings.into(), seen, read })
    }

    /// Reloads the stores if they have changed, and returns whether they had. Unusable stores are reported
    /// once, and the previous keys stay in use. Blocks on file I/O.
    pub(crate) fn renew(&mut self, settings: SslSettings) -> Result<bool, StoreError> {
        let now = look_at(&settings);
        if *self.seen == now {
            return Ok(false);
        }
        (self.seen, self.settings) = (now.into(), settings.into());
        self.side = (self.read)(&self.settings)?;
        Ok(true)
    }
}

/// Blocks on file I/O.
fn look_at(settings: &SslSettings) -> Seen {
    let stamp = |path: &PathBuf| {
        std::fs::metadata(path).ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()))
    };
    let look = |store: &Store| (store.clone(), store.location.as_ref().and_then(stamp));
    Seen {
        stores: [&settings.key_store, &settings.trust_store].map(look),
        key_password: settings.key_password.clone(),
    }
}
