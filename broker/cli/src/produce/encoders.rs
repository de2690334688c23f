//! Encodes keys and values from JSON by a registered schema.

use client::schemas::Encoder;
use schema::framing::Part;

use crate::envelope::ProducerRecord;

#[derive(Default)]
pub struct Encoders(pub Vec<(Part, Encoder)>);

impl Encoders {
    pub(super) fn has_value(&self) -> bool {
        self.0.iter().any(|(part, _)| *part == Part::Value)
    }

    pub(super) fn encode(&self, record: &mut ProducerRecord) -> Result<(), String> {
        for (part, encoder) in &self.0 {
            let bytes = if *part == Part::Key { &mut record.key } else { &mut record.payload };
            let Some(bytes) = bytes else { continue };
            let (name, id) = (part.name(), encoder.registered().id);
            let json = str::from_utf8(bytes).map_err(|_| format!("the {name} is not valid UTF-8"))?;
            *bytes = encoder
                .encode(json)
                .map_err(|why| format!("the {name} does not match schema {id}: {why}"))?;
            // Readers would prefer the header of a copied record to the new prefix.
            record.headers.retain(|(name, _)| name != part.header_name().as_bytes());
        }
        Ok(())
    }
}
