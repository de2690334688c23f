//! Reads the text files that commands take.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and read plain files")]

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit for a file that lists partitions.
pub(crate) const LIST_BYTES_MAX: usize = 256 << 20;

/// `-` is standard input.
pub(crate) fn read(path: &Path, bytes_max: usize) -> io::Result<String> {
    let input: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    if input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)? > bytes_max {
        return Err(io::Error::other(format!("it must not exceed {bytes_max} bytes")));
    }
    Ok(json::text::decode(&bytes)?)
}
