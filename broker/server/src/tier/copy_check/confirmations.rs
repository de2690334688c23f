//! The copies that one replica has found in the store, and their file in its directory.
//!
//! The file's lines are the version, the store's identity and the segment ids. Those are random, so a file
//! that outlives its log confirms nothing else.

use std::collections::BTreeSet;

use protocol::ids::Uuid;

pub(super) const FILE: &str = "millstream-confirmed-copies";
/// More than half a million local segments.
pub(super) const FILE_BYTES_MAX: usize = 16 << 20;
const VERSION: &str = "0";

#[derive(Clone, Debug, Default)]
pub(super) struct Confirmations {
    ids: BTreeSet<Uuid>,
    /// What the file has, of the copies that still matter.
    saved: BTreeSet<Uuid>,
}

impl Confirmations {
    /// A file that is corrupt, or of another store, confirms nothing.
    pub(super) fn decode(bytes: &[u8], store: &str) -> Self {
        let lines = str::from_utf8(bytes).ok().and_then(|text| text.strip_prefix(&header(store)));
        let ids: Option<BTreeSet<Uuid>> = lines.and_then(|it| it.lines().map(|id| id.parse().ok()).collect());
        ids.map(|ids| Self { saved: ids.clone(), ids }).unwrap_or_default()
    }

    pub(super) fn encode(&self, store: &str) -> Vec<u8> {
        self.ids.iter().fold(header(store), |text, id| text + &id.to_string() + "\n").into_bytes()
    }

    pub(super) fn contains(&self, id: Uuid) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn confirm(&mut self, id: Uuid) {
        self.ids.insert(id);
    }

    pub(super) fn revoke(&mut self, id: Uuid) {
        self.ids.remove(&id);
    }

    /// Forgets the copies that no longer matter, which is no reason to write the file.
    pub(super) fn retain(&mut self, matters: impl Fn(&Uuid) -> bool) {
        self.ids.retain(&matters);
        self.saved.retain(&matters);
    }

    pub(super) fn is_saved(&self) -> bool {
        self.ids == self.saved
    }

    pub(super) fn is_revocation_unsaved(&self) -> bool {
        !self.saved.is_subset(&self.ids)
    }

    pub(super) fn set_saved(&mut self, written: Self) {
        self.saved = written.ids;
    }
}

fn header(store: &str) -> String {
    format!("{VERSION}\n{store}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_file_of_the_same_store_confirms_a_copy() {
        let (mut confirmations, id) = (Confirmations::default(), Uuid([7; 16]));
        confirmations.confirm(id);
        let bytes = confirmations.encode("bucket/a1");
        assert!(Confirmations::decode(&bytes, "bucket/a1").contains(id));
        assert!(!Confirmations::decode(&bytes, "bucket/a").contains(id));
        assert!(!Confirmations::decode(&[&bytes[..], b"?"].concat(), "bucket/a1").contains(id));
    }
}
