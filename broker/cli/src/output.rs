//! Standard output: aligned tables on a terminal, tab-separated tables in pipes, and JSON.

use std::io::{self, BufWriter, IsTerminal, Write};

use serde::Serialize;

use crate::failure::Failure;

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

    /// Collects the output in `bytes`, for tests.
    pub fn to(bytes: &'w mut Vec<u8>, is_terminal: bool) -> Self {
        Self { out: BufWriter::new(Box::new(bytes)), is_terminal }
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.out.write_all(bytes).map_err(|error| Failure::from_output_error(&error))
    }

    pub fn line(&mut self, line: &str) -> Result<(), Failure> {
        self.bytes(line.as_bytes())?;
        self.bytes(b"\n")
    }

    /// Writes a value as one line of JSON.
    pub fn json(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_vec(value).expect("output values have string keys and finite numbers");
        self.bytes(&text)?;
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

/// A header and its rows.
pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(header: &[&str]) -> Self {
        Self { header: header.iter().map(|name| (*name).to_owned()).collect(), rows: Vec::new() }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.header.len(), "a row must have one cell per column");
        self.rows.push(cells);
    }

    fn lines(&self) -> impl Iterator<Item = &Vec<String>> {
        std::iter::once(&self.header).chain(&self.rows)
    }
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
