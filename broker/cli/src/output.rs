//! Standard output: aligned tables on a terminal, tab-separated tables in pipes, and JSON.

use std::io::{self, BufWriter, IsTerminal, Write};

pub use client::time::format_time;
use serde::Serialize;

use crate::failure::Failure;
use crate::printable::{printable, printable_bytes, printable_lines};

/// The version of the `--json` formats. An incompatible change increments it.
pub const JSON_VERSION: u32 = 1;

pub struct Output<'w> {
    out: BufWriter<Box<dyn Write + 'w>>,
    is_terminal: bool,
}

impl<'w> Output<'w> {
    pub fn stdout() -> Output<'static> {
        let is_terminal = io::stdout().is_terminal();
        Output { out: BufWriter::new(Box::new(io::stdout().lock())), is_terminal }
    }

    /// Standard output for a command that changes something or may fail in part. If the reader closes the
    /// pipe, as `head` does, the command still finishes its work and exits with its own code.
    pub fn report() -> Output<'static> {
        let is_terminal = io::stdout().is_terminal();
        Output { out: BufWriter::new(Box::new(ReportWriter(io::stdout().lock()))), is_terminal }
    }

    /// Collects the output in `bytes`, for tests.
    pub fn to(bytes: &'w mut Vec<u8>, is_terminal: bool) -> Self {
        Self { out: BufWriter::new(Box::new(bytes)), is_terminal }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.out.write_all(bytes).map_err(|error| Failure::from_output_error(&error))
    }

    /// Writes text that may have several lines. A pipe receives it unchanged.
    pub fn line(&mut self, line: &str) -> Result<(), Failure> {
        let line = if self.is_terminal { printable_lines(line) } else { line.into() };
        self.bytes(line.as_bytes())?;
        self.bytes(b"\n")
    }

    /// Writes exactly one line, whatever characters the names in it have.
    pub fn message(&mut self, text: &str) -> Result<(), Failure> {
        self.line(&printable(text))
    }

    /// Writes a value as one line of JSON.
    pub fn json(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_vec(value).expect("output values have string keys and finite numbers");
        self.bytes(&if self.is_terminal { printable_bytes(&text).into_bytes() } else { text })?;
        self.bytes(b"\n")
    }

    /// Writes a table, aligned on a terminal and tab-separated otherwise.
    pub fn table(&mut self, table: &Table) -> Result<(), Failure> {
        let widths: Vec<usize> = (0..table.header.len())
            .map(|column| table.lines().map(|line| line[column].chars().count()).max().unwrap_or(0))
            .collect();
        for line in table.lines() {
            let text = if self.is_terminal {
                let cells = line.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
                cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
            } else {
                line.join("\t")
            };
            self.line(&text)?;
        }
        Ok(())
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush().map_err(|error| Failure::from_output_error(&error))
    }
}

/// Discards what is written after the pipe was closed.
struct ReportWriter(io::StdoutLock<'static>);

impl Write for ReportWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }
}

/// A header and its rows. Control characters in cells are escaped.
pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(header: &[&str]) -> Self {
        Self { header: header.iter().map(|name| printable(name).into_owned()).collect(), rows: Vec::new() }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.header.len(), "a row must have one cell per column");
        self.rows.push(cells.iter().map(|cell| printable(cell).into_owned()).collect());
    }

    fn lines(&self) -> impl Iterator<Item = &Vec<String>> {
        std::iter::once(&self.header).chain(&self.rows)
    }
}

/// Writes the only line of a command's output.
pub(crate) fn print_message(text: &str) -> Result<(), Failure> {
    let mut output = Output::stdout();
    output.message(text)?;
    output.flush()
}

/// Writes a remark to standard error, where it does not disturb the data on standard output.
pub(crate) fn remark(text: &str) {
    // A failure to write to standard error cannot be reported anywhere.
    let _ = writeln!(io::stderr().lock(), "millstream: {}", printable(text));
}

/// Formats a number with a noun that has a regular plural.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats an optional value. By convention `absent` is `-` if there is none, and `?` if it is unknown.
pub(crate) fn cell(value: Option<impl ToString>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(is_terminal: bool) -> String {
        let mut bytes = Vec::new();
        let mut table = Table::new(&["TOPIC", "PARTITIONS"]);
        table.row(vec!["orders".to_owned(), "12".to_owned()]);
        let mut output = Output::to(&mut bytes, is_terminal);
        output.table(&table).unwrap();
        output.flush().unwrap();
        drop(output);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn tables_are_aligned_for_people_and_split_by_tabs_for_pipes() {
        assert_eq!(printed(true), "TOPIC   PARTITIONS\norders  12\n");
        assert_eq!(printed(false), "TOPIC\tPARTITIONS\norders\t12\n");
    }

    #[test]
    fn closed_pipe_is_not_reported() {
        struct ClosedPipe;
        impl Write for ClosedPipe {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }

            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut output = Output { out: BufWriter::new(Box::new(ClosedPipe)), is_terminal: false };
        output.line("hello").unwrap();
        assert!(matches!(output.flush(), Err(Failure::BrokenPipe)));
    }
}
