//! Every message encodes to the same bytes and decodes to the same values as in Apache Kafka 4.4.

mod json;

use std::collections::{BTreeMap, BTreeSet};

use protocol::api_key::ApiKey;
use protocol::primitives::Reader;
use test_vectors::codec;
use test_vectors::vectors::{self, Vector};

use self::json::DebugValue;

#[test]
fn every_version_of_every_message_agrees_with_kafka() {
    let vectors = vectors::all();
    let covered: BTreeSet<_> = vectors.iter().map(|v| (v.message.as_str(), v.version)).collect();
    let is_private = |key: Option<i16>| key.and_then(ApiKey::from_i16).is_some_and(ApiKey::is_private);
    let of_kafka = codec::MESSAGES.iter().filter(|codec| !is_private(codec.key));
    let wanted = of_kafka.flat_map(|codec| (codec.first..=codec.last).map(|v| (codec.name, v)));
    assert_eq!(covered, wanted.collect());
    assert_eq!(vectors.len(), 3270);
    check(&vectors);
}

fn check(vectors: &[Vector]) {
    let mut same_version = BTreeMap::<_, Vec<&Vector>>::new();
    for vector in vectors {
        same_version.entry((&vector.message, vector.version)).or_default().push(vector);
    }
    let wrong: Vec<String> = vectors
        .iter()
        .filter_map(|vector| {
            let siblings = &same_version[&(&vector.message, vector.version)];
            let reason = check_one(vector, siblings).err()?;
            Some(format!("{} {} {}: {reason}", vector.message, vector.version, vector.variant))
        })
        .collect();
    let shown = wrong.iter().take(20).cloned().collect::<Vec<_>>().join("\n");
    assert!(wrong.is_empty(), "{} of {} vectors disagree:\n{shown}", wrong.len(), vectors.len());
}

fn check_one(vector: &Vector, siblings: &[&Vector]) -> Result<(), String> {
    let codec = codec::find(&vector.message);
    let mut r = Reader::new(&vector.bytes);
    let value = (codec.decode)(&mut r, vector.version).map_err(|e| e.to_string())?;
    if r.remaining() > 0 {
        return Err(format!("{} bytes left over", r.remaining()));
    }
    let written = value.encode(vector.version).map_err(|e| e.to_string())?;
    let expected = match vector.variant.as_str() {
        // Unknown tags are dropped, so the result must equal another vector of the same version.
        "unknowntags" => {
            siblings.iter().any(|other| other.variant != "unknowntags" && other.bytes == written)
        }
        _ => written == vector.bytes,
    };
    if !expected {
        return Err(format!("re-encoded to different bytes: {written:02x?}"));
    }
    if !value.is_read_from(&written, vector.version) {
        return Err("the re-encoded bytes decode to a different value".to_owned());
    }
    if vector.variant == "default" && (codec.default)().encode(vector.version).as_deref() != Ok(&vector.bytes)
    {
        return Err("the defaults differ from Kafka's".to_owned());
    }
    if let Some(json) = &vector.json {
        DebugValue::parse(&format!("{value:?}")).compare(json, "")?;
    }
    let with_trailing = [vector.bytes.as_slice(), b"and more"].concat();
    if !value.is_read_from(&with_trailing, vector.version) {
        return Err("trailing bytes change the decoded value".to_owned());
    }
    for len in 0..vector.bytes.len() {
        if (codec.accepts)(&mut Reader::new(&vector.bytes[..len]), vector.version).is_ok() {
            return Err(format!("the first {len} bytes are accepted as a complete message"));
        }
    }
    Ok(())
}
