//! A registered schema in `--json` output.

use client::schemas::RegisteredSchema;
use serde_json::{Value, json};

/// What the registry does not report for a GUID is null.
pub(super) fn row(it: &RegisteredSchema) -> Value {
    let is_version = !it.subject.is_empty();
    json!({
        "subject": is_version.then_some(&it.subject),
        "version": is_version.then_some(it.version),
        "id": is_version.then_some(it.id),
        "guid": it.guid,
        "type": it.schema.format,
        "references": it.schema.references,
        "text": it.schema.text,
        "deleted": it.is_deleted,
    })
}
