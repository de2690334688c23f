//! Applies the [`Verifier`] to a segment that arrives in parts of any size, and stops at the first damage.

use std::ops::Range;

use protocol::records::batch::declared_len;
use protocol::records::legacy::entry_len;

use super::{UNCONFIRMED_BYTES_MAX, Verifier};
use crate::format::Corruption;
use crate::leader_epochs::LeaderEpochs;
use crate::span::Span;

pub struct StreamVerifier {
    verifier: Verifier,
    history: LeaderEpochs,
    segment_bytes: usize,
    /// Where the verified batches end.
    position: usize,
    /// What has arrived after them. A batch also waits for the header of the next.
    pending: Vec<u8>,
}

impl StreamVerifier {
    pub fn new(offsets: Range<i64>, segment_bytes: usize, history: LeaderEpochs) -> Self {
        let verifier = Verifier::new(offsets.start, offsets);
        Self { verifier, history, segment_bytes, position: 0, pending: Vec::new() }
    }

    /// Takes the next part. Once the last one is accepted, the whole segment is verified.
    pub fn update(&mut self, part: &[u8]) -> Result<(), Corruption> {
        self.pending.extend_from_slice(part);
        let mut done = 0;
        while let Some(bytes) = self.check_at(done).map_err(|it| Corruption::new(self.position + done, it))? {
            done += bytes;
        }
        self.pending.drain(..done);
        self.position += done;
        Ok(())
    }

    /// Where the batches so far end.
    pub fn next_offset(&self) -> i64 {
        self.verifier.next_offset()
    }

    /// Where the pending batch claims to end, if it is too large to be buffered on that claim alone.
    pub(crate) fn unconfirmed_end(&self) -> Option<usize> {
        let bytes = declared_len(&self.pending).filter(|it| *it > UNCONFIRMED_BYTES_MAX as usize)?;
        Some(self.position + bytes).filter(|end| *end < self.segment_bytes)
    }

    /// `following` has the bytes at [`Self::unconfirmed_end`].
    pub(crate) fn confirm(&self, end: usize, following: &[u8]) -> Result<(), Corruption> {
        let checked = self.verifier.check_length((end - self.position) as u32, following);
        checked.map_err(|found| Corruption::new(self.position, found))
    }

    /// Returns the size of the batch at this index of `pending`, or `None` if more has to arrive first.
    fn check_at(&mut self, at: usize) -> Result<Option<usize>, String> {
        let (rest, left) = (&self.pending[at..], self.segment_bytes - self.position - at);
        let has_all = rest.len() >= left;
        match entry_len(rest).map_err(|error| error.to_string())? {
            Some(bytes) if has_all || rest.len() >= bytes + Span::HEADER_BYTES => {
                let (batch, following) = rest.split_at(bytes);
                self.verifier.check(batch, following, &self.history).map(|_| Some(bytes))
            }
            _ if (has_all && left > 0) || declared_len(rest).is_some_and(|it| it > left) => {
                Err(format!("a batch that does not fit in the {left} bytes that are left"))
            }
            _ => Ok(None),
        }
    }
}
