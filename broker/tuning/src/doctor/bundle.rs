//! Writes the support bundle: a compressed tar archive of JSON documents.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;

use super::redaction::Redaction;

/// A new file, which is deleted again unless it is written completely.
pub struct Bundle {
    path: PathBuf,
    file: File,
    is_complete: bool,
}

impl Bundle {
    /// Creates the file for its owner only. Fails if anything exists at the path, even a dangling link.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(path)?;
        Ok(Self { path: path.to_owned(), file, is_complete: false })
    }

    /// Writes each document as `millstream-bundle/NAME.json`.
    pub fn write(mut self, documents: Vec<(&str, Value)>, redaction: &Redaction) -> io::Result<()> {
        let mut archive = tar::Builder::new(GzEncoder::new(&self.file, Compression::default()));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        for (name, mut document) in documents {
            redaction.apply(&mut document);
            let text = format!("{document:#}\n");
            let mut header = tar::Header::new_ustar();
            header.set_size(text.len() as u64);
            header.set_mode(MODE);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(now.as_secs());
            archive.append_data(&mut header, format!("millstream-bundle/{name}.json"), text.as_bytes())?;
        }
        archive.into_inner()?.finish()?.sync_all()?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for Bundle {
    fn drop(&mut self) {
        if !self.is_complete {
            let _ = fs::remove_file(&self.path);
        }
    }
}

const MODE: u32 = 0o600;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use serde_json::json;
    use test_support::machine::Fixture;

    use super::*;

    #[test]
    fn a_bundle_is_private_and_redacted() {
        let fixture = Fixture::empty();
        let path = fixture.path("/bundle.tar.gz");
        let redaction = Redaction::new(["open", "open \"sesame\"\n", "1", ""].map(str::to_owned));
        let document = json!({ "open": [{ "path": "/a1/open \"sesame\"/open" }, 1] });
        Bundle::create(&path).unwrap().write(vec![("facts", document)], &redaction).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(File::open(&path).unwrap()));
        archive.unpack(&fixture.root).unwrap();
        let found: Value = serde_json::from_str(&fixture.read("/millstream-bundle/facts.json")).unwrap();
        assert_eq!(found, json!({ "open": [{ "path": "/a1/[hidden]/[hidden]" }, 1] }));
    }

    #[test]
    fn a_bundle_overwrites_nothing_and_leaves_no_partial_file() {
        let fixture = Fixture::empty();
        fixture.write("/old", "kept");
        fixture.link("/dangling", "/target");
        for path in ["/old", "/dangling"] {
            let error = Bundle::create(&fixture.path(path)).err().unwrap();
            assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        }
        drop(Bundle::create(&fixture.path("/new")).unwrap());
        assert_eq!(fixture.read("/old"), "kept");
        assert!(!fixture.path("/new").exists() && !fixture.path("/target").exists());
    }
}
