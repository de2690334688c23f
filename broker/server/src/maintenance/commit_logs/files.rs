//! The commit log files that earlier runs left in one log directory.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use storage::Error;
use storage::commit_log::{EarlierFile, KEPT_PREFIX, parse_file_name};
use storage::disk::Disk;

#[derive(Clone, Debug, Default)]
pub(crate) struct LeftoverFiles {
    /// The files' numbers and names, oldest first.
    files: Vec<(u64, String)>,
    sizes: BTreeMap<String, u64>,
    next_number: u64,
}

impl LeftoverFiles {
    pub(crate) async fn list(disk: &dyn Disk) -> Result<Self, Error> {
        let entries = disk.list("").await.map_err(|error| Error::io("", error))?;
        // A partition directory created by Apache Kafka may have such a name.
        let next_number = Self::of(entries.iter().map(|entry| entry.name.as_str())).next_number;
        let files = entries.iter().filter(|it| !it.is_dir && parse_file_name(&it.name).is_some());
        Ok(Self {
            next_number,
            sizes: files.clone().map(|it| (it.name.clone(), it.bytes)).collect(),
            ..Self::of(files.map(|it| it.name.as_str()))
        })
    }

    /// Ignores names of other files.
    fn of<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let mut files: Vec<_> =
            names.filter_map(|it| Some((parse_file_name(it)?.1, it.to_owned()))).collect();
        files.sort();
        let next_number = files.last().map_or(0, |(number, _)| number.saturating_add(1));
        Self { files, sizes: BTreeMap::new(), next_number }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.files.iter().map(|(_, name)| name.as_str())
    }

    pub(super) fn bytes_of(&self, name: &str) -> u64 {
        self.sizes[name]
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.sizes.values().sum()
    }

    /// A number higher than that of every file.
    pub(crate) fn next_number(&self) -> u64 {
        self.next_number
    }
}

/// Durably removes files of one directory, skipping those that are gone already. A core's last corrupt file
/// is renamed instead, because it may have intact records that could not be replayed.
pub(crate) async fn remove(disk: &dyn Disk, mut files: Vec<&EarlierFile>) -> Result<(), Error> {
    let place = |file: &EarlierFile| parse_file_name(&file.name).unwrap_or_default();
    // Order: oldest first. Before version 3, a later file may revoke batches of an earlier one.
    files.sort_by_key(|file| place(file).1);
    for run in files.chunk_by(|a, b| place(a).1 == place(b).1) {
        for file in run {
            let removed = match file.corruption.first() {
                Some(_) => disk.rename(&file.name, &format!("{KEPT_PREFIX}{}", place(file).0)).await,
                None => disk.remove(&file.name).await,
            };
            match removed {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(Error::io(&file.name, error));
                }
                _ => {}
            }
        }
        disk.sync_dir("").await.map_err(|error| Error::io("", error))?;
    }
    Ok(())
}
