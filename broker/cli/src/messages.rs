//! Messages for the user of a command.

use std::io::{self, Write};

use crate::printable::printable;

/// Writes a remark to standard error, where it does not disturb the data on standard output.
pub fn remark(text: &str) {
    // A failure to write to standard error cannot be reported anywhere.
    let _ = writeln!(io::stderr().lock(), "millstream: {}", printable(text));
}

/// Formats a number with a noun that has a regular plural.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
