//! What the comparison of the cluster's metadata with the store keeps across restarts.

use std::io::ErrorKind;
use std::rc::Rc;

use storage::Error;
use storage::checkpoint::{read_small_file, write_atomically};
use storage::disk::Disk;
use storage::format::METADATA_LOG;

const NAME: &str = "millstream-store-check";
const BYTES_MAX: usize = 4096;

pub(super) enum Note {
    /// The store has not responded since a start that found the metadata up to this offset.
    Unchecked {
        offset: i64,
    },
    Behind {
        modified_ms: i64,
        description: String,
    },
}

/// Has the disk of the metadata log, unless that is offline.
pub(super) struct NoteFile(pub(super) Option<Rc<dyn Disk>>);

impl NoteFile {
    pub(super) async fn read(&self) -> Result<Option<Note>, Error> {
        let Some(disk) = &self.0 else { return Ok(None) };
        Ok(read_small_file(&**disk, &path(), BYTES_MAX).await?.and_then(|bytes| parse(&bytes)))
    }

    pub(super) async fn write(&self, note: &Note) -> Result<(), Error> {
        let Some(disk) = &self.0 else { return Ok(()) };
        let text = match note {
            Note::Unchecked { offset } => format!("0\nunchecked\n{offset}\n"),
            Note::Behind { modified_ms, description } => format!("0\nbehind\n{modified_ms}\n{description}\n"),
        };
        write_atomically(&**disk, &path(), text.into_bytes()).await
    }

    pub(super) async fn remove(&self) -> Result<(), Error> {
        let Some(disk) = &self.0 else { return Ok(()) };
        match disk.remove(&path()).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => disk.sync_dir(METADATA_LOG).await,
        }
        .map_err(|error| Error::io(&path(), error))
    }
}

fn path() -> String {
    format!("{METADATA_LOG}/{NAME}")
}

fn parse(bytes: &[u8]) -> Option<Note> {
    match Vec::from_iter(str::from_utf8(bytes).ok()?.lines())[..] {
        ["0", "unchecked", offset] => Some(Note::Unchecked { offset: offset.parse().ok()? }),
        ["0", "behind", ms, text] => {
            Some(Note::Behind { modified_ms: ms.parse().ok()?, description: text.to_owned() })
        }
        _ => None,
    }
}
