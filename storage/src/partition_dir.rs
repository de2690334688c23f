//! Renames and deletes entire partition directories.
//!
//! A directory is deleted by renaming it to a name that startup does not load as a partition. Some
//! filesystems cannot rename every directory: overlayfs, as used by containers, cannot rename one that came
//! with the image. The files are then handled one by one, `partition.metadata` last, so that a startup in
//! between can still identify the remaining files.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;

use crate::Error;
use crate::disk::Disk;
use crate::format::PARTITION_METADATA;

/// Durably takes a deleted log's directory out of use, by renaming it to `new_name` or else removing it. The
/// caller then steps through the [`Removal`], now or after a restart. Succeeds if the directory does not
/// exist.
pub async fn delete(disk: &Rc<dyn Disk>, directory: &str, new_name: String) -> Result<Removal, Error> {
    match disk.rename(directory, &new_name).await {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            let mut removal = Removal::of(Rc::clone(disk), directory.to_owned());
            while !removal.step().await? {}
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io(directory, error)),
        _ => disk.sync_dir("").await.map_err(|error| Error::io("", error))?,
    }
    Ok(Removal::of(Rc::clone(disk), new_name))
}

/// Durably renames a directory with all its content.
pub async fn rename(disk: &dyn Disk, directory: &str, new_name: &str) -> Result<(), Error> {
    let failed = |error| Error::io(directory, error);
    match disk.rename(directory, new_name).await {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            disk.create_dir(new_name).await.map_err(failed)?;
            let mut entries = disk.list(directory).await.map_err(failed)?;
            entries.sort_by_key(|entry| entry.name == PARTITION_METADATA);
            for entry in entries {
                let (from, to) =
                    (format!("{directory}/{}", entry.name), format!("{new_name}/{}", entry.name));
                disk.rename(&from, &to).await.map_err(failed)?;
            }
            disk.sync_dir(new_name).await.map_err(failed)?;
            disk.remove(directory).await.map_err(failed)?;
        }
        renamed => renamed.map_err(failed)?,
    }
    disk.sync_dir("").await.map_err(failed)
}

/// The incremental removal of a deleted log's directory.
pub struct Removal {
    disk: Rc<dyn Disk>,
    directory: String,
    /// The files left to remove, or `None` until the directory has been listed.
    files: Option<VecDeque<String>>,
}

impl Removal {
    /// Creates the removal of a directory, such as a `-delete` directory that a restart finds.
    pub fn of(disk: Rc<dyn Disk>, directory: String) -> Self {
        Self { disk, directory, files: None }
    }

    pub fn directory(&self) -> &str {
        &self.directory
    }

    /// Removes one file, or finally the directory itself. Returns true when nothing is left.
    pub async fn step(&mut self) -> Result<bool, Error> {
        let failed = |error| Error::io(&self.directory, error);
        let files = match &mut self.files {
            Some(files) => files,
            none => match self.disk.list(&self.directory).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
                listed => {
                    let mut names: Vec<String> =
                        listed.map_err(failed)?.into_iter().map(|entry| entry.name).collect();
                    names.sort_by_key(|name| name == PARTITION_METADATA);
                    none.insert(names.into())
                }
            },
        };
        let path = match files.pop_front() {
            Some(name) => format!("{}/{name}", self.directory),
            None => self.directory.clone(),
        };
        match self.disk.remove(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(Error::io(&path, error)),
            _ => {}
        }
        if path != self.directory {
            return Ok(false);
        }
        self.disk.sync_dir("").await.map_err(failed)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{Executor, Fault, MemoryDisk, Operation};

    const EXDEV: i32 = 18;

    /// Simulates a directory that came with a container image.
    fn disk_without_directory_rename() -> MemoryDisk {
        let disk = MemoryDisk::new(1);
        for name in [PARTITION_METADATA, "0.log", "9.log"] {
            disk.put(&format!("t-0/{name}"), b"bytes");
        }
        disk.fail(Fault::on(Operation::Rename).errno(EXDEV));
        disk
    }

    #[test]
    fn directory_that_cannot_be_renamed_is_deleted() {
        let disk = disk_without_directory_rename();
        let shared: Rc<dyn Disk> = Rc::new(disk.clone());
        let mut removal = Executor::new(1)
            .block_on(async move { delete(&shared, "t-0", "aside".to_owned()).await })
            .unwrap();
        assert!(Executor::new(1).block_on(async move { removal.step().await }).unwrap(), "nothing is left");
        assert_eq!(disk.crash(1).paths(), [] as [&str; 0]);
    }

    #[test]
    fn partition_metadata_is_removed_last() {
        for steps in 0..80 {
            let disk = disk_without_directory_rename();
            let (shared, executor): (Rc<dyn Disk>, _) = (Rc::new(disk.clone()), Executor::new(steps));
            executor.spawn(async move { drop(delete(&shared, "t-0", "aside".to_owned()).await) });
            executor.run_for(steps);
            let paths = disk.kill(steps).paths();
            assert!(
                paths.len() < 2 || paths.iter().any(|path| path.ends_with(PARTITION_METADATA)),
                "{paths:?}"
            );
        }
    }

    #[test]
    fn directory_that_cannot_be_renamed_is_moved_file_by_file() {
        let disk = disk_without_directory_rename();
        let shared = disk.clone();
        Executor::new(1).block_on(async move { rename(&shared, "t-0", "aside").await }).unwrap();
        let paths = disk.crash(1).paths();
        assert_eq!(paths, ["aside", "aside/0.log", "aside/9.log", "aside/partition.metadata"]);
    }
}
