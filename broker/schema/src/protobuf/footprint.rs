//! An upper bound on the memory of a schema's files: their syntax trees, their model and their descriptors.
//! It is computed from punctuation, so that it is known before most of that memory is taken.

use super::ast::Message;

#[derive(Debug, Default)]
pub(super) struct Footprint {
    files: usize,
    text_bytes: usize,
    /// Messages, fields, enum values, methods and the names of options, each of which may hold a full name.
    declarations: usize,
    list_items: usize,
    name_bytes_max: usize,
}

impl Footprint {
    pub(super) fn add(&mut self, text: &str, package: &Message) {
        for byte in text.bytes() {
            match byte {
                b'=' | b'(' | b'[' => self.declarations += 1,
                b'{' => self.declarations += 2,
                // A map implies a message with two fields.
                b'<' => self.declarations += 3,
                b',' | b':' | b'.' | b';' => self.list_items += 1,
                _ => {}
            }
        }
        self.files += 1;
        self.text_bytes += text.len();
        self.name_bytes_max = self.name_bytes_max.max(longest_name(package));
    }

    pub(super) fn bytes(&self) -> usize {
        // In the pool, each file imports all before it.
        let imports = self.files * (4096 + 64 * self.files);
        imports
            + 10 * self.text_bytes
            + self.declarations * (1536 + 8 * self.name_bytes_max)
            + 128 * self.list_items
    }
}

fn longest_name(message: &Message) -> usize {
    let enums = message.enums.iter().map(|it| it.name.len());
    message.name.len() + 1 + message.children().map(|it| longest_name(&it)).chain(enums).max().unwrap_or(0)
}
