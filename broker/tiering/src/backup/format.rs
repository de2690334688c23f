//! The format of every backup: a header, pairs of a key and a value, and a CRC-32C of all that. Integers are
//! little-endian.

use bytes::{Buf, BufMut, Bytes};

use crate::store::{ErrorKind, StoreError};

const MAGIC: &[u8; 8] = b"MSTRMBAK";
const VERSION: u32 = 1;

/// Orders the backups of one subject: the writer's leader epoch, and an offset that rises within it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision {
    pub epoch: i32,
    pub offset: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backup {
    pub revision: Revision,
    pub entries: Vec<(Bytes, Bytes)>,
}

impl Revision {
    /// Raises the epoch so that `stored` does not outrank this revision. A cluster that continues from a
    /// backup of its disks has lower epochs than the store has seen.
    pub fn above(self, stored: Self) -> Self {
        Self {
            epoch: self.epoch.max(stored.epoch.saturating_add((stored.offset > self.offset).into())),
            ..self
        }
    }
}

impl Backup {
    pub fn encode(&self) -> Bytes {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(VERSION);
        bytes.put_i32_le(self.revision.epoch);
        bytes.put_i64_le(self.revision.offset);
        for field in self.entries.iter().flat_map(|(key, value)| [key, value]) {
            bytes.put_u32_le(field.len().try_into().expect("a record is smaller than 2 GiB"));
            bytes.put_slice(field);
        }
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes.into()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, StoreError> {
        let corrupt = || StoreError::new(ErrorKind::Corrupt, "the backup is corrupt");
        let (checked, crc) = bytes.split_last_chunk().ok_or_else(corrupt)?;
        if !checked.starts_with(MAGIC) || crc32c::crc32c(checked) != u32::from_le_bytes(*crc) {
            return Err(corrupt());
        }
        let mut rest = bytes.slice(MAGIC.len()..checked.len());
        match rest.try_get_u32_le().map_err(|_| corrupt())? {
            VERSION => Self::decode_body(rest).ok_or_else(corrupt),
            version => {
                let message = format!("version {version} of the backup format needs a later Millstream");
                Err(StoreError::new(ErrorKind::Unsupported, message))
            }
        }
    }

    fn decode_body(mut rest: Bytes) -> Option<Self> {
        let revision = Revision { epoch: rest.try_get_i32_le().ok()?, offset: rest.try_get_i64_le().ok()? };
        let mut entries = Vec::new();
        while !rest.is_empty() {
            entries.push((take_field(&mut rest)?, take_field(&mut rest)?));
        }
        Some(Self { revision, entries })
    }
}

fn take_field(rest: &mut Bytes) -> Option<Bytes> {
    let len = rest.try_get_u32_le().ok()? as usize;
    (len <= rest.len()).then(|| rest.split_to(len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_detects_every_change() {
        let backup =
            Backup { revision: Revision { epoch: 2, offset: 3 }, entries: vec![("k".into(), "".into())] };
        let bytes = backup.encode();
        assert_eq!(
            &bytes[..bytes.len() - 4],
            b"MSTRMBAK\x01\0\0\0\x02\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0k\0\0\0\0"
        );
        assert_eq!(Backup::decode(bytes.clone()), Ok(backup));
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1;
            assert!(Backup::decode(changed.into()).is_err() && Backup::decode(bytes.slice(..at)).is_err());
        }
    }
}
