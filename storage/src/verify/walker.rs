//! Reads a segment's batches past the cache, and finds the next intact one after any damage.

use std::io;
use std::ops::Range;
use std::rc::Rc;

use protocol::records::batch::{LENGTH_OVERHEAD_BYTES, declared_len};

use super::{LogLayout, SegmentLayout, UNCONFIRMED_BYTES_MAX, Verifier};
use crate::Error;
use crate::batch_info::BatchInfo;
use crate::disk::{BLOCK_BYTES, Class, Disk, File, LocalFuture, Mode};
use crate::error::is_media_error;
use crate::leader_epochs::LeaderEpochs;
use crate::segment::reader::read_charged;
use crate::span::Span;

/// Small enough that an append never waits long behind it, also on a slow volume.
pub(crate) const READ_BYTES: u32 = 128 << 10;

/// A part of a segment without intact batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Empty if the file ends too early.
    pub positions: Range<u32>,
    /// The records that were there. Empty if their number is unknown.
    pub offsets: Range<i64>,
    pub found: String,
    /// The part is readable, and holds only zeros.
    pub is_blank: bool,
    pub(crate) is_readable: bool,
    /// That of the intact batch after it.
    pub(crate) next_epoch: Option<i32>,
}

impl Damage {
    /// Whether offsets are missing after the segment's last byte.
    pub(crate) fn is_hole(&self) -> bool {
        self.positions.is_empty()
    }
}

/// Follows the reading of a segment.
pub trait Observer {
    /// The size of each read, in whole blocks.
    fn read_bytes(&self) -> u32 {
        READ_BYTES
    }

    /// Called after each read, to pace them. The reading ends with an error if it yields false.
    fn after_read(&self, _bytes: usize) -> LocalFuture<'_, bool> {
        Box::pin(std::future::ready(true))
    }

    fn on_intact_batch(&self, _position: u32, _batch: &[u8]) {}
}

impl Observer for () {}

pub(crate) enum Found<'w> {
    Batch { position: u32, info: BatchInfo, bytes: &'w [u8] },
    Damage(Damage),
}

pub(crate) struct Walker<'a> {
    /// `None` if it is missing.
    file: Option<Rc<dyn File>>,
    path: String,
    layout: &'a LogLayout,
    observer: &'a dyn Observer,
    segment: SegmentLayout,
    /// The file's length, or the segment's size if that is less.
    file_end: u32,
    verifier: Verifier,
    position: u32,
    window: Vec<u8>,
    window_start: u32,
    /// The window has zeros in their place.
    unreadable: Vec<Range<u32>>,
}

impl<'a> Walker<'a> {
    /// Starts at the beginning of the file at `path`, which is the segment or a copy of it.
    pub(crate) async fn open(
        disk: &dyn Disk,
        path: String,
        layout: &'a LogLayout,
        segment: SegmentLayout,
        observer: &'a dyn Observer,
    ) -> Result<Self, Error> {
        let file = match disk.open(&path, Mode::Direct).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened.map_err(|error| Error::opening(&path, error))?),
        };
        let len = match &file {
            Some(file) => file.len().await.map_err(|error| Error::io(&path, error))?,
            None => 0,
        };
        Ok(Self {
            file,
            path,
            layout,
            observer,
            segment,
            file_end: len.min(segment.bytes.into()) as u32,
            verifier: Verifier::new(segment.base_offset, segment.base_offset..layout.end_offset_max(segment)),
            position: 0,
            window: Vec::new(),
            window_start: 0,
            unreadable: Vec::new(),
        })
    }

    /// Continues at what an index says is the position of a batch.
    pub(crate) fn skip_to(&mut self, position: u32) {
        self.position = position;
    }

    /// Where the intact batches so far end.
    pub(crate) fn next_offset(&self) -> i64 {
        self.verifier.next_offset()
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Found<'_>>, Error> {
        let position = self.position;
        if position >= self.segment.bytes {
            return Ok(None);
        }
        match self.check_at(position).await? {
            Ok((info, verifier)) => {
                (self.position, self.verifier) = (position + info.bytes, verifier);
                let bytes = &self.buffered(position)[..info.bytes as usize];
                self.observer.on_intact_batch(position, bytes);
                Ok(Some(Found::Batch { position, info, bytes }))
            }
            Err(found) => Ok(Some(Found::Damage(self.skip_damage(found).await?))),
        }
    }

    /// Returns the batch at `position`, and the verifier's state after it.
    async fn check_at(&mut self, position: u32) -> Result<Result<(BatchInfo, Verifier), String>, Error> {
        let header = self.load(position, Span::HEADER_BYTES as u32).await?;
        let declared = declared_len(header).unwrap_or(LENGTH_OVERHEAD_BYTES);
        let bytes = u32::try_from(declared).unwrap_or(u32::MAX);
        if let Some(found) = self.find_obstacle(position, bytes) {
            return Ok(Err(found));
        }
        let end = position + bytes;
        if bytes > UNCONFIRMED_BYTES_MAX && end < self.file_end {
            let following = self.load(end, Span::HEADER_BYTES as u32).await?;
            let is_blank = following.iter().take(Span::HEADER_BYTES).all(|byte| *byte == 0);
            if !is_blank && let Err(found) = self.verifier.check_length(bytes, self.buffered(end)) {
                return Ok(Err(found));
            }
        }
        self.load(position, bytes + Span::HEADER_BYTES as u32).await?;
        if let Some(found) = self.find_obstacle(position, bytes) {
            return Ok(Err(found));
        }
        let ((batch, following), mut verifier) =
            (self.buffered(position).split_at(bytes as usize), self.verifier);
        let is_saved = verifier.next_offset() < self.layout.epochs_end_offset;
        let history = if is_saved { &self.layout.epochs } else { &LeaderEpochs::default() };
        Ok(verifier.check(batch, following, history).map(|info| (info, verifier)))
    }

    /// Why the bytes are not all there.
    fn find_obstacle(&self, position: u32, bytes: u32) -> Option<String> {
        let (end, left) = (position.saturating_add(bytes), self.segment.bytes - position);
        if self.file.is_none() {
            Some("the file is missing".to_owned())
        } else if end > self.file_end && self.file_end < self.segment.bytes {
            Some(format!("the file has {} bytes, but {} were written", self.file_end, self.segment.bytes))
        } else if bytes > left {
            Some(format!("a batch of {bytes} bytes where {left} are left"))
        } else {
            let block = self.unreadable.iter().find(|it| it.start < end && position < it.end)?;
            Some(format!("the disk cannot read the block at byte {}", block.start))
        }
    }

    async fn skip_damage(&mut self, found: String) -> Result<Damage, Error> {
        let (start, first_offset) = (self.position, self.next_offset());
        let (mut is_blank, mut failures) = (self.file_end == self.segment.bytes, 0);
        let mut resumed = (self.segment.bytes, self.segment.next_offset.max(first_offset));
        let (mut position, mut next_epoch) = (start, None);
        while position < self.file_end && failures < FALSE_HEADERS_MAX {
            self.load(position, Span::HEADER_BYTES as u32).await?;
            let bytes = self.buffered(position);
            let count = bytes.len().saturating_sub(Span::HEADER_BYTES).max(1).min(bytes.len());
            let is_header = |at: &usize| {
                Span::from_header(&bytes[*at..]).is_some_and(|it| self.verifier.may_resume_at(it))
            };
            let is_zero = bytes.iter().all(|byte| *byte == 0);
            let header = if is_zero { None } else { (usize::from(position == start)..count).find(is_header) };
            is_blank &= is_zero;
            let Some(at) = header else {
                position += count as u32;
                continue;
            };
            position += at as u32;
            if let Ok((batch, _)) = self.check_at(position).await? {
                (resumed, next_epoch) = ((position, batch.base_offset), Some(batch.leader_epoch));
                break;
            }
            (position, failures) = (position + 1, failures + 1);
        }
        (self.position, self.verifier.next_offset) = resumed;
        let is_readable = self.unreadable.iter().all(|it| it.end <= start);
        Ok(Damage {
            positions: start..resumed.0,
            offsets: first_offset..resumed.1,
            found,
            is_blank: is_blank && is_readable,
            is_readable,
            next_epoch,
        })
    }

    /// Returns at least `bytes` from `position` on, or all that the file has.
    async fn load(&mut self, position: u32, bytes: u32) -> Result<&[u8], Error> {
        let wanted_end = position.saturating_add(bytes).min(self.file_end);
        if !(self.window_start..=self.window_end()).contains(&position) {
            self.window.clear();
            self.window_start = position - position % BLOCK_BYTES as u32;
        }
        while let Some(file) = self.file.clone().filter(|_| self.window_end() < wanted_end) {
            let (start, done) = (self.window_end(), position.min(self.window_end()) - self.window_start);
            self.window.drain(..done as usize);
            self.window_start += done;
            let range = start..(start + self.observer.read_bytes()).min(self.file_end);
            let read = read_tolerantly(&*file, range.clone(), &mut self.window, &mut self.unreadable).await;
            read.map_err(|error| Error::io(&self.path, error))?;
            if !self.observer.after_read(range.len()).await {
                return Err(Error::Fenced("the check was cancelled".to_owned()));
            }
        }
        Ok(self.buffered(position))
    }

    fn window_end(&self) -> u32 {
        self.window_start + self.window.len() as u32
    }

    fn buffered(&self, position: u32) -> &[u8] {
        self.window.get((position - self.window_start) as usize..).unwrap_or_default()
    }
}

/// Appends the bytes in `range` to `out`, with zeros for those that are unreadable or beyond the file's end.
pub(crate) async fn read_tolerantly(
    file: &dyn File,
    range: Range<u32>,
    out: &mut Vec<u8>,
    unreadable: &mut Vec<Range<u32>>,
) -> io::Result<()> {
    let mut pending = vec![range];
    while let Some(range) = pending.pop() {
        let (len, block_end) =
            (out.len() + range.len(), (range.start + 1).next_multiple_of(BLOCK_BYTES as u32));
        match read_charged(file, range.start.into(), range.len(), Class::Background, &mut None).await {
            Ok(read) => out.extend_from_slice(&read),
            Err(error) if !is_media_error(&error) => return Err(error),
            // A failing read can take seconds, so the damage is narrowed down by halves, and not for ever.
            Err(_) if block_end < range.end && unreadable.len() < UNREADABLE_BLOCKS_MAX => {
                let middle = range.start.midpoint(range.end);
                let middle = (middle - middle % BLOCK_BYTES as u32).max(block_end);
                pending.extend([middle..range.end, range.start..middle]);
                continue;
            }
            Err(_) => unreadable.push(range),
        }
        out.resize(len, 0);
    }
    Ok(())
}

/// Records can imitate headers. After this many, the rest of the segment counts as damaged.
const FALSE_HEADERS_MAX: usize = 1024;
const UNREADABLE_BLOCKS_MAX: usize = 256;
