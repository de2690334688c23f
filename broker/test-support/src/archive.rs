//! Reads data directories from tar archives, for tests.

use std::collections::BTreeMap;

pub type Files = BTreeMap<String, Vec<u8>>;

/// Extracts an archive's files, keyed by their paths below its top-level directory.
pub fn extract(archive: &[u8]) -> Files {
    const BLOCK: usize = 512;
    let text = |field: &[u8]| String::from_utf8_lossy(field).trim_end_matches('\0').trim().to_owned();
    let mut files = Files::new();
    let (mut at, mut long_name) = (0, None);
    while at + BLOCK <= archive.len() && archive[at] != 0 {
        let header = &archive[at..at + BLOCK];
        let bytes = usize::from_str_radix(&text(&header[124..136]), 8).expect("tar writes octal digits");
        let content = &archive[at + BLOCK..at + BLOCK + bytes];
        at += BLOCK + bytes.next_multiple_of(BLOCK);
        if header[156] == b'L' {
            long_name = Some(text(content));
            continue;
        }
        let short_name = [text(&header[345..500]), text(&header[..100])].join("/");
        let name = long_name.take().unwrap_or(short_name);
        let name = name.trim_start_matches(['.', '/']);
        if let Some((_, below)) = name.split_once('/').filter(|_| matches!(header[156], b'0' | 0)) {
            files.insert(below.to_owned(), content.to_vec());
        }
    }
    files
}
