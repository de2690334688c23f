//! The schema that `register` and `check` send.

use std::path::{Path, PathBuf};

use client::Client;
use client::schemas::{Reference, SchemaText, Version};
use schema::Format;
use schema::limits::SCHEMA_BYTES_MAX;

use crate::failure::Failure;
use crate::printable::printable;
use crate::{subjects, text_file};

#[derive(clap::Args)]
pub(super) struct Candidate {
    /// The subject, usually TOPIC-value or TOPIC-key
    #[arg(value_parser = subjects::subject)]
    pub(super) subject: String,
    /// The file with the schema, or - for standard input
    file: PathBuf,
    /// avro, protobuf or json; by default inferred from the file's name or contents
    #[arg(long = "type", value_name = "TYPE", value_parser = format)]
    format: Option<Format>,
    /// An Avro type name, import path or $ref, and where it is registered, by default in the latest version
    /// of the subject NAME; may be repeated
    #[arg(short, long = "reference", value_name = "NAME[=SUBJECT[@VERSION]]", value_parser = reference)]
    references: Vec<Reference>,
    /// Normalize the schema, so that the order of its properties makes no new version
    #[arg(long)]
    pub(super) normalize: bool,
}

impl Candidate {
    pub(super) fn read(&self) -> Result<SchemaText, Failure> {
        let name = self.file.display();
        let text = text_file::read(&self.file, SCHEMA_BYTES_MAX)
            .map_err(|why| Failure::failed(format!("cannot read {name}: {why}")))?;
        if is_wrapped(&text) {
            return Err(Failure::usage(format!("{name} is a registry's request or response, not a schema"))
                .hint("save only the text of its `schema` field"));
        }
        let format = self.format.map_or_else(|| infer_format(&self.file, &text), Ok).map_err(|why| {
            Failure::usage(format!("cannot infer the schema type of {name}: {why}"))
                .hint("add --type avro, protobuf or json")
        })?;
        Ok(SchemaText { format, text, references: self.references.clone() })
    }

    /// Why the subject would reject the schema, as sentences.
    pub(super) fn incompatibilities(
        &self,
        client: &mut Client,
        schema: &SchemaText,
        version: Option<Version>,
    ) -> Result<Vec<String>, Failure> {
        Ok(client.check_schema(&self.subject, version, schema, self.normalize)?)
    }

    pub(super) fn rejection(&self, reasons: &[String]) -> Failure {
        let reasons: String = reasons.iter().flat_map(|it| ["\n  ".into(), printable(it)]).collect();
        Failure::failed(format!("the schema is not compatible with {}{reasons}", self.subject))
            .hint("change the schema, or choose another compatibility level with `millstream schema level`")
    }
}

/// As a JSON Schema, such a wrapper would be valid and accept everything.
fn is_wrapped(text: &str) -> bool {
    json::value(text.as_bytes()).is_ok_and(|json| {
        (json["schema"].is_string() || json["schema"]["text"].is_string())
            && ["type", "$schema", "$ref", "properties"].iter().all(|key| json.get(key).is_none())
    })
}

/// Both Avro and JSON Schema are saved as `.json`, so that extension decides nothing.
fn infer_format(path: &Path, text: &str) -> Result<Format, String> {
    let has_extension = |it| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(it));
    if has_extension("avsc") {
        return Ok(Format::Avro);
    }
    let is_statement = |line: &str| ["syntax", "message "].iter().any(|it| line.trim_start().starts_with(it));
    if has_extension("proto") || text.lines().any(is_statement) {
        return Ok(Format::Protobuf);
    }
    let json = json::value(text.as_bytes()).map_err(|error| format!("as JSON, {error}"))?;
    match json["type"].as_str() {
        Some("record" | "enum" | "fixed" | "map") => Ok(Format::Avro),
        Some("object" | "integer" | "number") => Ok(Format::Json),
        _ if json.is_string() || json.is_array() => Ok(Format::Avro),
        _ if ["$schema", "$id", "$ref", "properties"].iter().any(|key| json.get(key).is_some()) => {
            Ok(Format::Json)
        }
        _ => Err("it could be Avro or JSON Schema".to_owned()),
    }
}

fn format(text: &str) -> Result<Format, String> {
    let mut formats = [Format::Avro, Format::Protobuf, Format::Json].into_iter();
    formats
        .find(|it| it.name().eq_ignore_ascii_case(text))
        .ok_or_else(|| "expected avro, protobuf or json".to_owned())
}

fn reference(text: &str) -> Result<Reference, String> {
    let (name, (subject, version)) = match text.rsplit_once('=') {
        Some((name, target)) => (name, subjects::subject_and_version(target)?),
        None => (text, (subjects::subject(text)?, Version::Latest)),
    };
    let version = if let Version::Number(number) = version { number } else { -1 };
    Ok(Reference { name: name.to_owned(), subject, version })
}
