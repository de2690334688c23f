//! Replays the commit logs of earlier runs, in the steps that the broker takes.

use std::collections::BTreeMap;
use std::rc::Rc;

use storage::Error;
use storage::commit_log::{
    EarlierFile, FrameLoader, Leftover, LogKey, Loss, Scan, ScanOptions, parse_file_name,
};
use storage::disk::Disk;
use storage::disk::memory::MemoryDisk;
use storage::log::{EarlierFiles, Log};

use super::world::NOW_MS;

pub(crate) struct Leftovers {
    pub(crate) files: Vec<EarlierFile>,
    pub(crate) loader: FrameLoader,
    disk: Rc<dyn Disk>,
    logs: BTreeMap<LogKey, Leftover>,
}

impl Leftovers {
    pub(crate) async fn scan(disk: &MemoryDisk, options: ScanOptions) -> Result<Self, Error> {
        let (mut files, mut logs) = (Vec::new(), BTreeMap::<LogKey, Leftover>::new());
        let loader = FrameLoader::default();
        for name in disk.paths().iter().filter(|name| parse_file_name(name).is_some()) {
            let scan = Scan::read(disk, (0, name), options, &mut |_| {}).await?;
            files.push(scan.file);
            for (key, leftover) in scan.logs {
                loader.announce(key, &leftover);
                logs.entry(key).or_default().merge(leftover);
            }
        }
        Ok(Self { files, loader, disk: Rc::new(disk.clone()), logs })
    }

    /// The log keeps its earlier lease, also after a loss.
    pub(crate) async fn replay(&self, log: &Rc<Log>) -> Result<Vec<Loss>, Error> {
        let key = (log.dir().topic_id, log.dir().partition);
        let leftover = self.logs.get(&key).cloned().unwrap_or_default();
        let earlier = EarlierFiles { files: &self.files, disks: std::slice::from_ref(&self.disk), dir: 0 };
        self.loader.hasten(key);
        let losses = log.replay(&self.loader, &leftover, earlier, NOW_MS).await?;
        self.loader.forget(key);
        Ok(losses)
    }

    /// Releases the earlier leases of the replayed `logs`, and then removes the files.
    pub(crate) async fn remove(&self, logs: &[Rc<Log>]) -> Result<(), Error> {
        for log in logs {
            log.release_earlier_lease().await?;
        }
        for file in &self.files {
            self.disk.remove(&file.name).await.map_err(|error| Error::io(&file.name, error))?;
        }
        Ok(())
    }
}
