//! Reads lines from standard input or files, and detects whether the next read would block.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read plain files")]

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;

use crate::failure::Failure;

/// About one batch, so that a file is sent in full batches.
const READ_BYTES: usize = 256 << 10;
/// No broker accepts a larger record, and such input is probably not text.
const LINE_BYTES_MAX: usize = 256 << 20;
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

pub(super) struct Input {
    name: String,
    reader: BufReader<Box<dyn Read>>,
    line: Vec<u8>,
    count: u64,
    /// The total size of the input, or 0 if it is unknown.
    bytes: u64,
}

impl Input {
    /// Opens all files before anything is sent. Uses standard input if there are none.
    pub(super) fn all(files: &[PathBuf]) -> Result<Vec<Self>, Failure> {
        if files.is_empty() {
            return Ok(vec![Self::of("standard input", Box::new(io::stdin()))]);
        }
        let open = |path: &PathBuf| {
            let name = path.display().to_string();
            let file =
                File::open(path).map_err(|error| Failure::failed(format!("cannot read {name}: {error}")))?;
            let bytes = file.metadata().map_or(0, |metadata| metadata.len());
            Ok(Self { bytes, ..Self::of(&name, Box::new(file)) })
        };
        files.iter().map(open).collect()
    }

    fn of(name: &str, reader: Box<dyn Read>) -> Self {
        let reader = BufReader::with_capacity(READ_BYTES, reader);
        Self { name: name.to_owned(), reader, line: Vec::new(), count: 0, bytes: 0 }
    }

    /// Returns the next line without its LF or CRLF ending, which the last line may lack. A byte-order mark
    /// is stripped from the first line.
    pub(super) fn next_line(&mut self) -> Result<Option<&[u8]>, Failure> {
        self.line.clear();
        let limit = LINE_BYTES_MAX as u64 + 1;
        let read = (&mut self.reader).take(limit).read_until(b'\n', &mut self.line);
        read.map_err(|error| Failure::failed(format!("cannot read {}: {error}", self.name)))?;
        if self.line.is_empty() {
            return Ok(None);
        }
        self.count += 1;
        if self.count == 1 {
            self.strip_bom()?;
        }
        if self.line.last() == Some(&b'\n') {
            self.line.pop();
            // Kafka: the console producer also strips the carriage return.
            self.line.pop_if(|last| *last == b'\r');
        } else if self.line.len() > LINE_BYTES_MAX {
            return Err(Failure::failed(format!(
                "{}: the line is longer than {LINE_BYTES_MAX} bytes",
                self.location()
            )));
        }
        Ok(Some(&self.line))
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

    /// Whether reading the next line may block, in which case the pending records should be flushed first.
    pub(super) fn would_block(&self) -> bool {
        !self.reader.buffer().contains(&b'\n')
    }

    /// Returns the input name and number of the line that was read last.
    pub(super) fn location(&self) -> String {
        format!("{}, line {}", self.name, self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_lose_their_end_and_nothing_else() {
        let mut input = Input::of("test", Box::new(&b"a\r\r\n\n b \nlast"[..]));
        let mut lines = Vec::new();
        while let Some(line) = input.next_line().unwrap() {
            lines.push(line.to_vec());
        }
        assert_eq!(lines, [&b"a\r"[..], b"", b" b ", b"last"]);
        assert_eq!(input.location(), "test, line 4");
    }

    #[test]
    fn windows_text_is_read_as_it_looks() {
        let mut input = Input::of("test", Box::new(&b"\xef\xbb\xbfa:1\r\n\xef\xbb\xbfb\r\n"[..]));
        assert_eq!(input.next_line().unwrap(), Some(&b"a:1"[..]));
        assert_eq!(input.next_line().unwrap(), Some(&b"\xef\xbb\xbfb"[..]));
        assert_eq!(input.next_line().unwrap(), None);
        let mut empty = Input::of("test", Box::new(&b"\xef\xbb\xbf\r\n"[..]));
        assert_eq!(empty.next_line().unwrap(), Some(&b""[..]));
        for text in [
            &b"\xff\xfea\0\n\0"[..],
            b"\xfe\xff\0a\0\n",
            b"\xff\xfe\x14\x04\x10\x04\n\0\x14\x04",
            b"\xfe\xff\x04\x14\x04\x10\0\n\x04\x14",
        ] {
            assert!(Input::of("test", Box::new(text)).next_line().is_err());
        }
        let mut bytes = Input::of("test", Box::new(&b"\xff\xfeab\n"[..]));
        assert_eq!(bytes.next_line().unwrap(), Some(&b"\xff\xfeab"[..]));
    }

    #[test]
    fn line_that_is_already_there_is_not_waited_for() {
        let mut input = Input::of("test", Box::new(&b"a\nb\nhalf"[..]));
        input.next_line().unwrap();
        assert!(!input.would_block(), "line b is buffered");
        input.next_line().unwrap();
        assert!(input.would_block(), "only a partial line is buffered");
    }
}
