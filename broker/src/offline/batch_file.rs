//! Reads a log file batch by batch, using only as much memory as its largest batch.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and read plain files")]

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use protocol::records::batch::{BatchError, declared_len, next_len};
use protocol::records::legacy::Entry;

pub(crate) struct BatchFile {
    reader: BufReader<File>,
    bytes: u64,
    position: u64,
    batch: Vec<u8>,
}

pub(crate) enum Next<'a> {
    /// A batch and its position. The checksum is not verified, except for magic 0 and 1.
    Batch(u64, Entry<'a>),
    End,
    /// The bytes here are not a batch, so nothing after them can be read.
    Stopped(Stopped),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stopped {
    pub(super) position: u64,
    /// The number of bytes from `position` to the end of the file.
    pub(super) bytes_left: u64,
    pub(super) why: String,
    /// Whether the rest of the file is zeros, which means unused preallocated space.
    pub(super) is_zero: bool,
}

const READ_BYTES: usize = 1 << 20;
/// The header bytes up to and including the magic byte, which are enough to determine the batch length.
const HEAD_BYTES: u64 = 17;

impl BatchFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { reader: BufReader::with_capacity(READ_BYTES, file), bytes, position: 0, batch: Vec::new() })
    }

    pub(super) fn seek(&mut self, position: u64) -> io::Result<()> {
        self.position = self.reader.seek(SeekFrom::Start(position.min(self.bytes)))?;
        Ok(())
    }

    pub(super) fn next(&mut self) -> io::Result<Next<'_>> {
        let left = self.bytes - self.position;
        if left == 0 {
            return Ok(Next::End);
        }
        self.batch.clear();
        self.read_more(HEAD_BYTES.min(left))?;
        let batch_bytes = match next_len(&self.batch) {
            _ if (self.batch.len() as u64) < HEAD_BYTES => {
                return self.stopped("the file ends within a batch's header");
            }
            Err(error) => return self.stopped(&error.to_string()),
            Ok(_) => declared_len(&self.batch).expect("the length field was validated") as u64,
        };
        if batch_bytes > left {
            return self.stopped(&format!("a batch of {batch_bytes} bytes where {left} are left"));
        }
        self.read_more(batch_bytes - HEAD_BYTES)?;
        if (self.batch.len() as u64) < batch_bytes {
            return self.stopped("the file became shorter while it was read");
        }
        let position = self.position;
        // Parsed twice, because a borrow that is returned from one match arm would extend through the other.
        if let Err(error) = Entry::parse(&self.batch) {
            return self.stopped(&error.to_string());
        }
        self.position += batch_bytes;
        let batch = Entry::parse(&self.batch).map_err(|error: BatchError| io::Error::other(error))?;
        Ok(Next::Batch(position, batch))
    }

    fn read_more(&mut self, bytes: u64) -> io::Result<()> {
        (&mut self.reader).take(bytes).read_to_end(&mut self.batch).map(|_| ())
    }

    fn stopped(&mut self, why: &str) -> io::Result<Next<'_>> {
        let bytes_left = self.bytes - self.position;
        let stopped = Stopped {
            position: self.position,
            bytes_left,
            why: why.to_owned(),
            is_zero: self.rest_is_zero()?,
        };
        Ok(Next::Stopped(stopped))
    }

    fn rest_is_zero(&mut self) -> io::Result<bool> {
        self.reader.seek(SeekFrom::Start(self.position))?;
        let mut chunk = vec![0; READ_BYTES];
        loop {
            match self.reader.read(&mut chunk)? {
                0 => return Ok(true),
                read if chunk[..read].iter().any(|byte| *byte != 0) => return Ok(false),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use protocol::records::batch::BatchHeader;
    use protocol::records::builder::BatchBuilder;

    use test_support::test_dir::TestDir;

    use super::*;

    fn batch() -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchHeader::default());
        builder.append(0, Some(b"k"), Some(b"v"), &[]).unwrap();
        builder.build().unwrap()
    }

    /// Returns the positions of the batches, and where and why reading stopped.
    fn read(bytes: &[u8]) -> (Vec<u64>, Option<Stopped>) {
        let temp_dir = TestDir::new("batches");
        let path = temp_dir.path().join("00000000000000000000.log");
        fs::write(&path, bytes).unwrap();
        let mut file = BatchFile::open(&path).unwrap();
        let mut found = Vec::new();
        loop {
            match file.next().unwrap() {
                Next::Batch(position, _) => found.push(position),
                Next::End => return (found, None),
                Next::Stopped(stopped) => return (found, Some(stopped)),
            }
        }
    }

    #[test]
    fn complete_batches_are_read_and_the_rest_is_reported() {
        let batch = batch();
        let len = batch.len() as u64;
        let two = batch.repeat(2);
        assert_eq!(read(&two), (vec![0, len], None));
        assert_eq!(read(b""), (vec![], None));
        for partial_len in 1..batch.len() {
            let (found, stopped) = read(&two[..batch.len() + partial_len]);
            let stopped = stopped.unwrap();
            assert_eq!((found, stopped.position, stopped.bytes_left), (vec![0], len, partial_len as u64));
        }
        let (found, stopped) = read(&[&batch[..], &[0; 5000]].concat());
        let stopped = stopped.unwrap();
        assert_eq!((found, stopped.is_zero, stopped.bytes_left), (vec![0], true, 5000));
        let (_, stopped) = read(&[&batch[..], &[0; 5000], &batch].concat());
        assert!(!stopped.unwrap().is_zero, "data follows the zeros");
        let mut huge = batch.clone();
        huge[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
        assert!(read(&huge).1.unwrap().why.contains("2147483659 bytes"));
    }
}
