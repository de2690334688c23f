//! What the fuzz targets of the three schema formats check.

use schema::{Cancellation, Dependency, Direction, Format, Notation, Origin, Policy, Schema, Source};

/// The input has up to four parts between lines of `---`: a schema, an older one that it may also refer to as
/// `old`, a value in JSON, and a payload.
pub fn check_format(format: Format, input: &[u8]) {
    let (text, rest) = split(input);
    let (old_text, rest) = split(rest);
    let (json, payload) = split(rest);
    let dependency = [Dependency { name: "old", text: old_text }];
    for (dependencies, origin) in [(&[][..], Origin::New), (&[], Origin::Stored), (&dependency, Origin::New)]
    {
        let source = Source { format, text, dependencies, origin };
        let Ok(schema) = Schema::parse(&source) else { continue };
        check_texts(&schema, source);
        check_payloads(&schema, json, payload);
        if let Ok(old) = Schema::parse(&Source { text: old_text, dependencies: &[], ..source }) {
            schema.incompatibilities(&old, Direction::Backward, Policy::Strict);
            schema.incompatibilities(&old, Direction::Forward, Policy::Lenient);
        }
    }
}

fn split(input: &[u8]) -> (&str, &[u8]) {
    const SEPARATOR: &[u8] = b"\n---\n";
    let end = input.windows(SEPARATOR.len()).position(|it| it == SEPARATOR).unwrap_or(input.len());
    (
        str::from_utf8(&input[..end]).unwrap_or_default(),
        input.get(end + SEPARATOR.len()..).unwrap_or_default(),
    )
}

fn check_texts(schema: &Schema, source: Source<'_>) {
    for text in &[schema.canonical_text(), schema.normalized_text()] {
        if source.origin == Origin::New {
            Schema::parse(&Source { text, origin: Origin::Stored, ..source }).expect("a stored text parses");
        }
    }
    schema.formatted_text("resolved");
    schema.formatted_text("serialized");
}

fn check_payloads(schema: &Schema, json: &str, payload: &[u8]) {
    let never = Cancellation::never();
    for message in [&[][..], &[0, 0], &[1]] {
        let mut encoded = Vec::new();
        _ = schema.encode_as(None, message, json, &mut encoded, &never);
        for bytes in [payload, &encoded] {
            _ = schema.validate(message, bytes);
            for notation in [Notation::Standard, Notation::Readable] {
                if let Ok(json) = schema.decode_as(notation, message, bytes, &never) {
                    assert!(!json.contains('\n'), "a decoded value is one line");
                    _ = schema.encode_as(Some(notation), message, &json, &mut Vec::new(), &never);
                }
            }
        }
    }
}
