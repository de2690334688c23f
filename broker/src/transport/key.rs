//! The key of a listener, which is read anew when its files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;

use super::settings::SslSettings;
use super::sides;
use super::stores::StoreError;

#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) settings: Arc<SslSettings>,
    /// What its files looked like when it was read. None: it is to be read again.
    seen: Option<Seen>,
}

type Seen = Vec<(PathBuf, Option<(SystemTime, u64)>)>;

impl Key {
    /// None: there is none. It blocks.
    pub(crate) fn read(settings: SslSettings) -> Result<Option<Self>, StoreError> {
        // Order: who writes while we read is seen the next time.
        let seen = Some(look_at(&settings));
        let server = sides::server(&settings)?;
        Ok(server.map(|server| Self { server, settings: settings.into(), seen }))
    }

    /// Reads what its files hold now. False while they are as they were. What cannot be used is told once, and changes nothing.
    /// It blocks.
    pub(crate) fn renew(&mut self, settings: SslSettings) -> Result<bool, StoreError> {
        let now = Some(look_at(&settings));
        if self.seen == now {
            return Ok(false);
        }
        self.seen = now;
        let Some(key) = Self::read(settings)? else {
            return Err(StoreError::Setting("ssl.keystore.location", "there is no key any more".to_owned()));
        };
        *self = key;
        Ok(true)
    }

    /// It is read again though its files are as they were.
    pub(crate) fn distrust(&mut self) {
        self.seen = None;
    }
}

/// It blocks.
fn look_at(settings: &SslSettings) -> Seen {
    let files = [&settings.key_store.location, &settings.trust_store.location].into_iter().flatten();
    let look = |path: &PathBuf| {
        let found = std::fs::metadata(path).ok();
        found.and_then(|it| Some((it.modified().ok()?, it.len())))
    };
    files.map(|path| (path.clone(), look(path))).collect()
}
