//! The limits that all formats share. Within them, no function needs more than 1 MiB of stack.

pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The nesting of JSON arrays and objects in a schema's text.
pub const SCHEMA_DEPTH_MAX: usize = 100;
pub const PAYLOAD_DEPTH_MAX: usize = 100;
/// The values of a JSON document. In memory, one can take a hundred times the size of its text.
pub const JSON_VALUES_MAX: usize = 1 << 20;
/// The longest chain of references between subjects.
pub const REFERENCE_DEPTH_MAX: usize = 32;
/// The number and the total size of a schema's direct and indirect references.
pub const DEPENDENCIES_MAX: usize = 1000;
pub const DEPENDENCY_BYTES_MAX: usize = 16 << 20;
