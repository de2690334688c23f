//! Reads lines from standard input or files, without blocking for longer than the caller allows.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read plain files")]

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use json::text::{BYTE_ORDER_MARK, Decoder, InvalidText};
use rustix::event::PollFlags;

use crate::failure::Failure;
use crate::interrupt::becomes_ready;

const READ_BYTES: usize = 256 << 10;
/// No broker accepts a larger record, and such input is probably not text.
const LINE_BYTES_MAX: usize = 256 << 20;

pub(super) struct Input {
    name: String,
    reader: BufReader<File>,
    /// `None` if the input is bytes rather than text.
    decoder: Option<Decoder>,
    /// What has been read and decoded, and follows `line`.
    unread: VecDeque<u8>,
    /// Follows `unread`, so that the lines before it are returned.
    invalid: Option<InvalidText>,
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
    /// A line without its LF or CRLF ending, which the last line may lack, and without a byte order mark.
    Line(&'a [u8]),
    /// No complete line has arrived yet.
    Pending,
    End,
}

impl Input {
    /// Opens all files before anything is sent. `-` is standard input, which is also the default.
    pub(super) fn all(files: &[PathBuf], is_whole: bool, is_text: bool) -> Result<Vec<Self>, Failure> {
        let stdin = files.is_empty().then_some(Path::new("-"));
        let paths = files.iter().map(PathBuf::as_path).chain(stdin);
        paths
            .map(|path| Ok(Self { is_whole, decoder: is_text.then(Decoder::default), ..Self::open(path)? }))
            .collect()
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
            decoder: None,
            unread: VecDeque::new(),
            invalid: None,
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
        if self.count == 1 && self.line.starts_with(BYTE_ORDER_MARK.as_bytes()) {
            self.line.drain(..BYTE_ORDER_MARK.len());
        }
        // Kafka: the console producer also strips the carriage return.
        for ending in *b"\n\r" {
            self.line.pop_if(|last| *last == ending);
        }
        // Kafka ends a line at any carriage return, while kcat sends it.
        if self.line.contains(&b'\r') {
            let text =
                format!("{}: a carriage return within the line may or may not end it", self.location());
            return Err(Failure::failed(text).hint(
                "convert line endings with `tr '\\r' '\\n'`, and UTF-16 with `iconv -f UTF-16 -t UTF-8`; to \
                 send it as data, use --whole-file, or write \\r in the input of --json",
            ));
        }
        Ok(Next::Line(&self.line))
    }

    /// Extends the line by what is available. Returns false if there is nothing to read within `wait`.
    fn read(&mut self, wait: Duration) -> Result<bool, Failure> {
        if self.unread.is_empty() && !self.fill(wait)? {
            return Ok(false);
        }
        self.unread.read_until(b'\n', &mut self.line).expect("reading from memory does not fail");
        if self.line.len() > LINE_BYTES_MAX {
            let (name, number) = (&self.name, self.count + 1);
            return Err(Failure::failed(format!(
                "{name}, line {number}: the line is longer than {LINE_BYTES_MAX} bytes"
            )));
        }
        Ok(true)
    }

    /// Refills `unread` with one read. Returns false if there is nothing to read within `wait`.
    fn fill(&mut self, wait: Duration) -> Result<bool, Failure> {
        if let Some(invalid) = self.invalid {
            return Err(Failure::failed(format!("{}: {invalid}", self.name)));
        }
        if !becomes_ready(self.reader.get_ref(), PollFlags::IN, wait) {
            return Ok(false);
        }
        let bytes = match self.reader.fill_buf() {
            Ok(bytes) => bytes,
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                return Ok(false);
            }
            Err(error) => return Err(Failure::failed(format!("cannot read {}: {error}", self.name))),
        };
        let taken = bytes.len();
        match &mut self.decoder {
            Some(decoder) => {
                let mut text = String::new();
                self.invalid = decoder.push(bytes, taken == 0, &mut text).err();
                self.unread = text.into_bytes().into();
            }
            None => self.unread.extend(bytes),
        }
        self.reader.consume(taken);
        self.has_ended = taken == 0 && self.invalid.is_none();
        Ok(true)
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
        assert_eq!(lines(b"a\r\n\n b \nlast").unwrap(), [&b"a"[..], b"", b" b ", b"last"]);
        assert_eq!(lines(b"\xff\xfea\0\nM\xfcller\r").unwrap(), [&b"\xff\xfea\0"[..], b"M\xfcller"]);
    }

    #[test]
    fn windows_text_is_read_as_it_looks() {
        assert_eq!(lines(b"\xef\xbb\xbfa:1\r\n\xef\xbb\xbfb\r\n").unwrap(), [&b"a:1"[..], b"\xef\xbb\xbfb"]);
        assert_eq!(lines(b"\xef\xbb\xbf\r\n").unwrap(), [b""]);
    }

    #[test]
    fn carriage_return_within_a_line_is_refused() {
        for text in [&b"a\rb\r"[..], b"a\nb\rc\n", b"a\r\r\n", b"\xff\xfea\0\r\0\n\0"] {
            assert!(lines(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn text_is_decoded_as_it_arrives_up_to_an_invalid_character() {
        let (input, mut writer) = piped(b"\xff\xfe\n\n\n\0b");
        let mut input = Input { decoder: Some(Decoder::default()), ..input };
        assert_eq!(input.next_line(Duration::ZERO).unwrap(), Next::Line("\u{a0a}".as_bytes()));
        assert_eq!(input.next_line(Duration::ZERO).unwrap(), Next::Pending);
        writer.write_all(b"\0\r\0\n\0c\0\0\xdc\n\0").unwrap();
        assert_eq!(input.next_line(Duration::ZERO).unwrap(), Next::Line(b"b"));
        let failure = format!("{:?}", input.next_line(Duration::ZERO).unwrap_err());
        assert!(failure.contains("not valid UTF-16LE at line 3, column 2"), "{failure}");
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
