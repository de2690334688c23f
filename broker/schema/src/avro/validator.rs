//! Checks a payload on the produce path: in one pass, and without allocating unless it is invalid.
//!
//! Only records, arrays and maps cost a call. The path of a bad field is built as the error returns.

use super::binary::{ReadResult, Reader, invalid, utf8};
use super::graph::{Graph, Kind, Logical, Node, NodeId, Record};
use crate::cancellation::Cancellation;
use crate::error::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    /// What the JSON encoding needs, which has no logical types.
    Encoding,
    All,
}

pub(super) fn validate(
    graph: &Graph,
    payload: &[u8],
    checks: Checks,
    cancellation: &Cancellation<'_>,
) -> ReadResult<()> {
    if graph.is_raw() {
        return Ok(());
    }
    cancellation.spend(payload.len() / 16)?;
    let values_left = VALUES_FREE + VALUES_PER_BYTE * payload.len();
    let mut reader = Reader(payload);
    Validator { nodes: &graph.nodes, values_left, checks, cancellation }.value(graph.root, &mut reader, 0)?;
    match reader.0.len() {
        0 => Ok(()),
        rest => {
            Err(invalid(format!("the value ends after {} of {} bytes", payload.len() - rest, payload.len())))
        }
    }
}

/// The path segment of a map's entry.
pub(super) fn key_segment(key: &str) -> String {
    format!("[{:?}]", format!("{key:.64}"))
}

pub(super) fn check_depth(depth: usize) -> ReadResult<()> {
    if depth < PAYLOAD_DEPTH_MAX {
        return Ok(());
    }
    Err(invalid(format_args!("nested more than {PAYLOAD_DEPTH_MAX} levels deep")))
}

struct Validator<'a> {
    nodes: &'a [Node],
    values_left: usize,
    checks: Checks,
    cancellation: &'a Cancellation<'a>,
}

// Calls take and return the reader by value, so that it stays in registers.
impl Validator<'_> {
    #[inline(always)]
    fn value(&mut self, mut id: NodeId, reader: &mut Reader<'_>, depth: usize) -> ReadResult<()> {
        loop {
            let node = &self.nodes[id];
            if let Some(logical) = node.logical.filter(|it| it.restricts_values()) {
                self.logical(logical, &node.kind, *reader)?;
            }
            match &node.kind {
                Kind::Null => {}
                Kind::Boolean => _ = reader.boolean()?,
                Kind::Int => _ = reader.int()?,
                Kind::Long => _ = reader.long()?,
                Kind::Float => _ = reader.fixed(4)?,
                Kind::Double => _ = reader.fixed(8)?,
                Kind::Fixed(size) => _ = reader.fixed(*size)?,
                Kind::Bytes => _ = reader.bytes()?,
                Kind::String => _ = string(reader)?,
                Kind::Enum(it) => _ = reader.one_of(&it.symbols, "enum symbol")?,
                Kind::Record(record) => *reader = self.record(record, *reader, depth)?,
                Kind::Array(items) => *reader = self.items(*items, false, *reader, depth)?,
                Kind::Map(values) => *reader = self.items(*values, true, *reader, depth)?,
                Kind::Union(branches) => {
                    id = *reader.one_of(branches, "union branch")?;
                    continue;
                }
            }
            return Ok(());
        }
    }

    #[inline(never)]
    fn logical(&self, logical: Logical, kind: &Kind, mut reader: Reader<'_>) -> ReadResult<()> {
        match kind {
            _ if self.checks == Checks::Encoding => Ok(()),
            Kind::Int | Kind::Long => logical.check_integer(reader.long()?),
            Kind::Fixed(size) => logical.check_bytes(reader.fixed(*size)?),
            _ => logical.check_bytes(reader.bytes()?),
        }
    }

    #[inline(never)]
    fn record<'r>(
        &mut self,
        record: &Record,
        mut reader: Reader<'r>,
        depth: usize,
    ) -> ReadResult<Reader<'r>> {
        check_depth(depth)?;
        self.spend(record.fields.len())?;
        for field in &record.fields {
            self.value(field.node, &mut reader, depth + 1).map_err(|error| error.within(&field.name))?;
        }
        Ok(reader)
    }

    #[inline(never)]
    fn items<'r>(
        &mut self,
        id: NodeId,
        has_keys: bool,
        mut reader: Reader<'r>,
        depth: usize,
    ) -> ReadResult<Reader<'r>> {
        check_depth(depth)?;
        let mut first = 0;
        while let Some(block) = reader.block()? {
            self.spend(block.count)?;
            let unread = reader.0.len();
            for index in first..first + block.count {
                let key = if has_keys { Some(string(&mut reader)?) } else { None };
                self.value(id, &mut reader, depth + 1).map_err(|error| within_item(*error, index, key))?;
            }
            // A reader that skips the field relies on the size.
            if block.bytes.is_some_and(|bytes| bytes != unread - reader.0.len()) {
                return Err(invalid("a block's size differs from that of its items"));
            }
            first += block.count;
        }
        Ok(reader)
    }

    #[inline(always)]
    fn spend(&mut self, values: usize) -> ReadResult<()> {
        let excess = || invalid(format_args!("there are more than {VALUES_PER_BYTE} values per byte"));
        self.values_left = self.values_left.checked_sub(values).ok_or_else(excess)?;
        Ok(self.cancellation.spend(values)?)
    }
}

#[inline(always)]
fn string<'r>(reader: &mut Reader<'r>) -> ReadResult<&'r [u8]> {
    let length = reader.length()?;
    let unread = reader.0;
    let bytes = reader.fixed(length)?;
    if !starts_with_ascii(unread, length) {
        utf8(bytes)?;
    }
    Ok(bytes)
}

/// Whether the first `length` bytes are ASCII. Lengths are unpredictable, so masking a fixed window is
/// faster than a loop that ends with the string.
#[inline(always)]
fn starts_with_ascii(bytes: &[u8], length: usize) -> bool {
    const WINDOW: usize = 96;
    static MASKS: [[u8; WINDOW]; 2] = [[0x80; WINDOW], [0; WINDOW]];
    match bytes.first_chunk::<WINDOW>() {
        Some(window) if length <= WINDOW => {
            let mask = &MASKS.as_flattened()[WINDOW - length..][..WINDOW];
            window.iter().zip(mask).fold(0, |bits, (byte, mask)| bits | byte & mask) == 0
        }
        _ => bytes[..length].is_ascii(),
    }
}

#[cold]
fn within_item(error: PayloadError, index: usize, key: Option<&[u8]>) -> PayloadError {
    error.within(&key.map_or_else(|| format!("[{index}]"), |key| key_segment(&String::from_utf8_lossy(key))))
}

/// Nulls and records take no bytes of their own, so without a limit a few bytes could hold billions.
const VALUES_PER_BYTE: usize = 16;
const VALUES_FREE: usize = 1 << 16;
