//! Fetches the schemas that a schema refers to.

use std::collections::BTreeSet;

use schema::limits::{DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, REFERENCE_DEPTH_MAX};
use schema::{Dependency, Origin, Schema, SchemaError, Source};

use super::calls::{SchemaText, Version};
use super::error::RegistryError;
use crate::Client;
use crate::error::ClientError;

/// Is called before a schema is parsed, which may take long, and may wait or refuse.
pub type Gate<'a> = &'a mut dyn FnMut() -> Result<(), ClientError>;

/// `subject` is that of the schema.
pub(super) fn parse(
    client: &mut Client,
    subject: &str,
    schema: &SchemaText,
    origin: Origin,
    gate: Gate<'_>,
) -> Result<Schema, RegistryError> {
    let mut resolver = Resolver::default();
    resolver.fetch(client, subject, schema, 0)?;
    let dependencies: Vec<_> = resolver.texts.iter().map(|(name, text)| Dependency { name, text }).collect();
    let source = Source { format: schema.format, text: &schema.text, dependencies: &dependencies, origin };
    gate()?;
    Ok(Schema::parse(&source)?)
}

#[derive(Default)]
struct Resolver {
    /// The first reference with a name defines it.
    names: BTreeSet<String>,
    texts: Vec<(String, String)>,
    bytes: usize,
}

impl Resolver {
    fn fetch(
        &mut self,
        client: &mut Client,
        referrer: &str,
        schema: &SchemaText,
        depth: usize,
    ) -> Result<(), RegistryError> {
        for reference in &schema.references {
            if !self.names.insert(reference.name.clone()) {
                continue;
            }
            let subject = reference.qualified_subject(referrer);
            let found = client.schema_by_version(&subject, Version::Number(reference.version), true)?.schema;
            self.bytes += found.text.len();
            if depth == REFERENCE_DEPTH_MAX
                || self.names.len() > DEPENDENCIES_MAX
                || self.bytes > DEPENDENCY_BYTES_MAX
            {
                return Err(RegistryError::Schema(SchemaError(format!(
                    "its references exceed {REFERENCE_DEPTH_MAX} levels, {DEPENDENCIES_MAX} schemas or \
                     {DEPENDENCY_BYTES_MAX} bytes"
                ))));
            }
            self.fetch(client, &subject, &found, depth + 1)?;
            self.texts.push((reference.name.clone(), found.text));
        }
        Ok(())
    }
}
