//! What one side of TLS goes by, which is read anew when its files or its settings change.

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
    /// When it was last read, or could not be.
    seen: Arc<Seen>,
    read: fn(&SslSettings) -> Result<Arc<Side>, StoreError>,
}

/// All that can change while the broker runs.
#[derive(Debug, PartialEq)]
struct Seen {
    stores: [(Store, Option<Stamp>); 2],
    key_password: Secret,
}

/// Inode, size, and the time of the last change. Not that of the content, which tools carry over from other files, and which stays
/// when a file becomes readable.
type Stamp = (u64, u64, i64, i64);

impl Key {
    /// It blocks.
    pub(crate) fn of_server(settings: SslSettings) -> Result<Self, StoreError> {
        Self::new(settings, sides::server)
    }
}

impl Key<ClientConfig> {
    /// It blocks.
    pub(crate) fn of_client(settings: SslSettings) -> Result<Self, StoreError> {
        Self::new(settings, sides::client)
    }
}

impl<Side> Key<Side> {
    fn new(
        settings: SslSettings,
        read: fn(&SslSettings) -> Result<Arc<Side>, StoreError>,
    ) -> Result<Self, StoreError> {
        // Order: who writes while we read is seen the next time.
        let seen = look_at(&settings).into();
        Ok(Self { side: read(&settings)?, settings: settings.into(), seen, read })
    }

    /// Reads what its stores hold now. False while they are as they were. What cannot be used is told once, and changes nothing.
    /// It blocks.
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

/// It blocks.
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
