//! Reads lines from standard input or files, without blocking for longer than the caller allows.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read plain files")]

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::event::PollFlags;

use crate::failure::Failure;
use crate::interrupt::becomes_ready;

const READ_BYTES: usize = 256 << 10;
/// No broker accepts a larger record, and such input is probably not text.
const LINE_BYTES_MAX: usize = 256 << 20;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

pub(super) struct Input {
    name: String,
    reader: BufReader<File>,
    line: Vec<u8>,
    /// Whether all of the input is one line, with every byte as it is.
    is_whole: bool,
    /// Whether `line` is complete and has been returned.
    is_returned: bool,
    /// Remembered because a terminal reports the end only once.
    has_ended: bool,
    count: u64,
    /// The total size of the input, or 0 if it is unknown.
    bytes: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next<'a> {
    /// A line without its LF or CRLF ending, which the last line may lack, and without a byte-order mark.
    Line(&'a [u8]),
    /// No complete line has arrived yet.
    Pending,
    End,
}

impl Input {
    /// Opens all files before anything is sent. `-` is standard input, which is also the default.
    pub(super) fn all(files: &[PathBuf], is_whole: bool) -> Result<Vec<Self>, Failure> {
        let stdin = files.is_empty().then_some(Path::new("-"));
        let paths = files.iter().map(PathBuf::as_path).chain(stdin);
        paths.map(|path| Ok(Self { is_whole, ..Self::open(path)? })).collect()
    }

    fn open(path: &Path) -> Result<Self, Failure> {
        let (name, file) = match path == Path::new("-") {
            true => ("standard input".to_owned(), io::stdin().as_fd().try_clone_to_owned().map(File::from)),
            false => (path.display().to_string(), File::open(path)),
        };
        let failure = |error: io::Error| Failure::failed(format!("cannot read {name}: {error}"));
        let file = file.map_err(failure)?;
        let metadata = file.metadata().map_err(failure)?;
        if metadata.is_dir() {
            return Err(failure(ErrorKind::IsADirectory.into()));
        }
        Ok(Self { bytes: metadata.len(), ..Self::of(&name, file) })
    }

    fn of(name: &str, file: File) -> Self {
        let (name, reader) = (name.to_owned(), BufReader::with_capacity(READ_BYTES, file));
        Self {
            name,
            reader,
            line: Vec::new(),
            is_whole: false,
            is_returned: false,
            has_ended: false,
            count: 0,
            bytes: 0,
        }
    }

    /// Returns the next line, unless the input stalls for `wait`.
    pub(super) fn next_line(&mut self, wait: Duration) -> Result<Next<'_>, Failure> {
        if std::mem::take(&mut self.is_returned) {
            self.line.clear();
        }
        while (self.is_whole || self.line.last() != Some(&b'\n')) && !self.has_ended {
            if !self.read(wait)? {
                return Ok(Next::Pending);
            }
        }
        if self.line.is_empty() && (!self.is_whole || self.count > 0) {
            return Ok(Next::End);
        }
        (self.count, self.is_returned) = (self.count + 1, true);
        if self.is_whole {
            return Ok(Next::Line(&self.line));
        }
        if self.count == 1 {
            self.strip_bom()?;
        }
        if self.line.pop_if(|last| *last == b'\n').is_some() {
            // Kafka: the console producer also strips the carriage return.
            self.line.pop_if(|last| *last == b'\r');
        }
        Ok(Next::Line(&self.line))
    }

    /// Extends the line by what one read returns. Returns false if there is nothing to read within `wait`.
    fn read(&mut self, wait: Duration) -> Result<bool, Failure> {
        if self.reader.buffer().is_empty() && !becomes_ready(self.reader.get_ref(), PollFlags::IN, wait) {
            return Ok(false);
        }
        let mut available = match self.reader.fill_buf() {
            Ok(available) => available,
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                return Ok(false);
            }
            Err(error) => return Err(Failure::failed(format!("cannot read {}: {error}", self.name))),
        };
        let taken = available.read_until(b'\n', &mut self.line).expect("reading from memory does not fail");
        self.reader.consume(taken);
        self.has_ended = taken == 0;
        if self.line.len() > LINE_BYTES_MAX {
            let (name, number) = (&self.name, self.count + 1);
            return Err(Failure::failed(format!(
                "{name}, line {number}: the line is longer than {LINE_BYTES_MAX} bytes"
            )));
        }
        Ok(true)
    }

    fn strip_bom(&mut self) -> Result<(), Failure> {
        if self.line.starts_with(UTF8_BOM) {
            self.line.drain(..UTF8_BOM.len());
        }
        if self.is_utf16() {
            let text = format!("{} is text in UTF-16, which would be sent garbled", self.name);
            return Err(
                Failure::failed(text).hint("save it as UTF-8, or pipe it through `iconv -f UTF-16 -t UTF-8`")
            );
        }
        Ok(())
    }

    /// Whether the first line looks like UTF-16: a byte-order mark, followed by the zero bytes of Latin
    /// letters or of the line ending. A record that merely starts with the bytes of the mark is accepted.
    fn is_utf16(&self) -> bool {
        match self.line[..] {
            [0xff, 0xfe, 1..=255, 0, ..] | [0xfe, 0xff, 0, 1..=255, ..] => true,
            [0xff, 0xfe, .., b'\n'] => {
                !self.line.len().is_multiple_of(2) && self.reader.buffer().first() == Some(&0)
            }
            [0xfe, 0xff, .., 0, b'\n'] => self.line.len().is_multiple_of(2),
            _ => false,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the input name and number of the line that was read last.
    pub(super) fn location(&self) -> String {
        format!("{}, line {}", self.name, self.count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{PipeWriter, Write};
    use std::os::fd::OwnedFd;

    use super::*;

    fn piped(text: &[u8]) -> (Input, PipeWriter) {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(text).unwrap();
        (Input::of("test", OwnedFd::from(reader).into()), writer)
    }

    fn lines(text: &[u8]) -> Result<Vec<Vec<u8>>, Failure> {
        let (mut input, _) = piped(text);
        let mut lines = Vec::new();
        while let Next::Line(line) = input.next_line(Duration::from_secs(20))? {
            lines.push(line.to_vec());
        }
        assert_eq!(input.location(), format!("test, line {}", lines.len()));
        Ok(lines)
    }

    #[test]
    fn lines_lose_their_end_and_nothing_else() {
        assert_eq!(lines(b"a\r\r\n\n b \nlast").unwrap(), [&b"a\r"[..], b"", b" b ", b"last"]);
    }

    #[test]
    fn windows_text_is_read_as_it_looks() {
        assert_eq!(lines(b"\xef\xbb\xbfa:1\r\n\xef\xbb\xbfb\r\n").unwrap(), [&b"a:1"[..], b"\xef\xbb\xbfb"]);
        assert_eq!(lines(b"\xef\xbb\xbf\r\n").unwrap(), [b""]);
        for text in [
            &b"\xff\xfea\0\n\0"[..],
            b"\xfe\xff\0a\0\n",
            b"\xff\xfe\x14\x04\x10\x04\n\0\x14\x04",
            b"\xfe\xff\x04\x14\x04\x10\0\n\x04\x14",
        ] {
            assert!(lines(text).is_err());
        }
        assert_eq!(lines(b"\xff\xfeab\n").unwrap(), [b"\xff\xfeab"]);
    }

    #[test]
    fn line_that_is_already_there_is_not_waited_for() {
        let (mut input, mut writer) = piped(b"a\nb\nhalf");
        for expected in [Next::Line(b"a"), Next::Line(b"b"), Next::Pending, Next::Pending] {
            assert_eq!(input.next_line(Duration::ZERO).unwrap(), expected);
        }
        writer.write_all(b" and half\n").unwrap();
        assert_eq!(input.next_line(Duration::ZERO).unwrap(), Next::Line(b"half and half"));
    }
}
