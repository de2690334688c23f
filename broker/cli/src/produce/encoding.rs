//! Encodes keys and values from JSON by the registered schemas that the flags choose.

use client::Client;
use client::schemas::{Codec, Encoder, SchemaChoice, Version};
use schema::framing::Part;
use schema::{Cancellation, Notation};

use crate::envelope::ProducerRecord;
use crate::failure::Failure;
use crate::subjects::subject_and_version;

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("schemas").args(["schema", "key_schema"]).multiple(true))]
pub(super) struct SchemaOptions {
    /// Encode payloads from JSON by this schema: `latest` for that of the subject TOPIC-value,
    /// SUBJECT[@VERSION], or an id
    #[arg(long, aliases = ["value-schema", "schema-id"], value_name = "SCHEMA", value_parser = selector)]
    schema: Option<Selector>,
    /// The same for keys; `latest` is that of TOPIC-key
    #[arg(long, alias = "schema-key-id", value_name = "SCHEMA", value_parser = selector)]
    key_schema: Option<Selector>,
    /// The Protobuf message of payloads, if it is not the schema's first
    #[arg(long, value_name = "NAME", requires = "schema")]
    message_type: Option<String>,
    /// The same for keys
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message_type: Option<String>,
    /// The JSON is as `consume --readable` and the console show it, so the Avro decimal "12.50" is 12.50. By
    /// default, each key and payload may be readable or standard, and such a decimal in quotes is refused
    #[arg(long, requires = "schemas")]
    readable: bool,
    /// The JSON is as `consume --decode` prints it, so the string of an Avro decimal holds its bytes
    #[arg(long, requires = "schemas", conflicts_with = "readable")]
    standard_json: bool,
}

#[derive(Clone)]
struct Selector {
    /// `None` is the topic's subject.
    subject: Option<String>,
    choice: SchemaChoice,
}

impl SchemaOptions {
    pub(super) fn encoders(&self, client: &mut Client, topic: &str) -> Result<Encoders, Failure> {
        let mut encoders = Vec::new();
        for (part, selector, message) in [
            (Part::Key, &self.key_schema, &self.key_message_type),
            (Part::Value, &self.schema, &self.message_type),
        ] {
            let Some(Selector { subject, choice }) = selector else { continue };
            let subject = subject.clone().unwrap_or_else(|| format!("{topic}-{}", part.name()));
            let mut encoder = Codec::default().encoder(client, &subject, choice)?;
            if let Some(name) = message {
                let missing = format!("schema {} has no Protobuf message {name}", encoder.registered().id);
                encoder = encoder.with_message(name).ok_or(Failure::failed(missing))?;
            }
            encoders.push((part, encoder));
        }
        let notation =
            self.readable.then_some(Notation::Readable).or(self.standard_json.then_some(Notation::Standard));
        Ok(Encoders { parts: encoders, notation })
    }
}

#[derive(Default)]
pub(super) struct Encoders {
    parts: Vec<(Part, Encoder)>,
    notation: Option<Notation>,
}

impl Encoders {
    pub(super) fn has_value(&self) -> bool {
        self.parts.iter().any(|(part, _)| *part == Part::Value)
    }

    pub(super) fn encode(&self, record: &mut ProducerRecord) -> Result<(), String> {
        for (part, encoder) in &self.parts {
            let bytes = if *part == Part::Key { &mut record.key } else { &mut record.payload };
            let Some(bytes) = bytes else { continue };
            let (name, id) = (part.name(), encoder.registered().id);
            let json = str::from_utf8(bytes).map_err(|_| format!("the {name} is not valid UTF-8"))?;
            let (encoded, ambiguity) = encoder
                .encode_as(self.notation, json, &Cancellation::never())
                .map_err(|why| format!("the {name} does not match schema {id}: {why}"))?;
            if let Some(ambiguity) = ambiguity {
                let advice = ambiguity.advice("use --readable", "use --standard-json");
                return Err(format!("in the {name}, {ambiguity}; {advice}"));
            }
            *bytes = encoded;
            // Readers would prefer the header of a copied record to the new prefix.
            record.headers.retain(|(name, _)| name != part.header_name().as_bytes());
        }
        Ok(())
    }
}

fn selector(text: &str) -> Result<Selector, String> {
    let (subject, choice) = match text.parse() {
        Ok(id) => (None, SchemaChoice::Id(id)),
        _ if text == "latest" => (None, SchemaChoice::Version(Version::Latest)),
        _ => subject_and_version(text).map(|(subject, it)| (Some(subject), SchemaChoice::Version(it)))?,
    };
    Ok(Selector { subject, choice })
}
