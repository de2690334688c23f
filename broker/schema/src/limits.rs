//! The limits that all formats share. Within them, no function needs more than 1 MiB of stack.

use crate::error::SchemaError;
use crate::source::Origin;

pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The memory of a parsed schema with its references.
pub const PARSED_BYTES_MAX: usize = 128 << 20;
/// The memory that validating or converting one payload takes at most, besides a few times its size.
pub const VALIDATION_BYTES_MAX: usize = 256 << 20;
pub const CONVERSION_BYTES_MAX: usize = 448 << 20;
/// The nesting of JSON arrays and objects in a schema's text.
pub const SCHEMA_DEPTH_MAX: usize = 100;
pub const PAYLOAD_DEPTH_MAX: usize = 100;
/// The values of a JSON document.
pub const JSON_VALUES_MAX: usize = 1 << 20;
/// The longest chain of references between subjects.
pub const REFERENCE_DEPTH_MAX: usize = 32;
/// The number and the total size of a schema's direct and indirect references.
pub const DEPENDENCIES_MAX: usize = 1000;
pub const DEPENDENCY_BYTES_MAX: usize = 16 << 20;

/// What an earlier version accepted must stay usable.
const STORED_PARSED_BYTES_MAX: usize = 2 << 30;

pub(crate) fn check_parsed_bytes(bytes: usize, origin: Origin) -> Result<(), SchemaError> {
    let limit = if origin == Origin::Stored { STORED_PARSED_BYTES_MAX } else { PARSED_BYTES_MAX };
    if bytes > limit {
        let limit_mib = limit >> 20;
        return Err(SchemaError(format!("with its references, the schema needs more than {limit_mib} MiB")));
    }
    Ok(())
}

/// Bounds the result of a conversion, in which a few bytes can stand for long names and large defaults.
pub(crate) fn expansion_max(input_bytes: usize) -> usize {
    ((1 << 20) + 1024 * input_bytes).min((64 << 20) + 8 * input_bytes)
}
