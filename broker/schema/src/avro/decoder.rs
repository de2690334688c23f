//! Converts the binary encoding to JSON.

use std::fmt::{Display, Write};

use super::binary::{ReadResult, Reader, invalid, utf8};
use super::graph::{Graph, Kind, Logical, Node, NodeId, Record};
use super::validator::{Checks, validate};
use super::{numbers, readable};
use crate::cancellation::Cancellation;
use crate::json_text::Quoted;
use crate::notation::Notation;

pub(super) fn decode(
    graph: &Graph,
    payload: &[u8],
    notation: Notation,
    bytes_max: usize,
    cancellation: &Cancellation<'_>,
) -> ReadResult<String> {
    // Order: validation names the bad field, and bounds the depth and the number of values.
    validate(graph, payload, Checks::Encoding, cancellation)?;
    let mut decoder = Decoder { graph, notation, json: String::new(), bytes_max, cancellation };
    if graph.is_raw() {
        decoder.bytes(&graph[graph.root], payload)?;
    } else {
        decoder.value(graph.root, &mut Reader(payload))?;
    }
    Ok(decoder.json)
}

fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

struct Decoder<'a> {
    graph: &'a Graph,
    notation: Notation,
    json: String,
    bytes_max: usize,
    cancellation: &'a Cancellation<'a>,
}

impl Decoder<'_> {
    fn value(&mut self, id: NodeId, reader: &mut Reader<'_>) -> ReadResult<()> {
        match &self.graph[id].kind {
            Kind::Record(record) => self.record(record, reader),
            Kind::Array(items) => self.items(*items, false, reader),
            Kind::Map(values) => self.items(*values, true, reader),
            Kind::Union(branches) => self.union(branches, reader),
            _ => self.scalar(&self.graph[id], reader),
        }
    }

    fn record(&mut self, record: &Record, reader: &mut Reader<'_>) -> ReadResult<()> {
        self.write('{')?;
        for field in &record.fields {
            self.begin_item(Some(&field.name))?;
            self.value(field.node, reader)?;
        }
        self.write('}')
    }

    fn items(&mut self, id: NodeId, has_keys: bool, reader: &mut Reader<'_>) -> ReadResult<()> {
        self.write(if has_keys { '{' } else { '[' })?;
        while let Some(block) = reader.block()? {
            for _ in 0..block.count {
                self.begin_item(has_keys.then(|| utf8(reader.bytes()?)).transpose()?)?;
                self.value(id, reader)?;
            }
        }
        self.write(if has_keys { '}' } else { ']' })
    }

    fn union(&mut self, branches: &[NodeId], reader: &mut Reader<'_>) -> ReadResult<()> {
        let id = *reader.one_of(branches, "union branch")?;
        if self.notation == Notation::Readable || matches!(self.graph[id].kind, Kind::Null) {
            return self.value(id, reader);
        }
        self.write('{')?;
        self.begin_item(Some(&self.graph[id].to_string()))?;
        self.value(id, reader)?;
        self.write('}')
    }

    fn scalar(&mut self, node: &Node, reader: &mut Reader<'_>) -> ReadResult<()> {
        match &node.kind {
            Kind::Boolean => self.write(reader.boolean()?),
            Kind::Int | Kind::Long => self.integer(node, reader.long()?),
            Kind::Float => self.write(numbers::float(f32::from_le_bytes(reader.array()?))),
            Kind::Double => self.write(numbers::double(f64::from_le_bytes(reader.array()?))),
            Kind::Bytes => self.bytes(node, reader.bytes()?),
            Kind::Fixed(size) => self.bytes(node, reader.fixed(*size)?),
            Kind::String => self.write(Quoted(utf8(reader.bytes()?)?)),
            Kind::Enum(it) => self.write(Quoted(reader.one_of(&it.symbols, "enum symbol")?.as_str())),
            _ => self.write("null"),
        }
    }

    fn integer(&mut self, node: &Node, value: i64) -> ReadResult<()> {
        match self.logical(node).and_then(|it| readable::integer(it, value)) {
            Some(json) => self.write(json),
            None => self.write(value),
        }
    }

    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> ReadResult<()> {
        match self.logical(node).and_then(|it| readable::bytes(it, bytes)) {
            Some(json) => self.write(json),
            None => self.write(Quoted(&latin1(bytes))),
        }
    }

    fn logical(&self, node: &Node) -> Option<Logical> {
        node.logical.filter(|_| self.notation == Notation::Readable)
    }

    fn begin_item(&mut self, key: Option<&str>) -> ReadResult<()> {
        if !self.json.ends_with(['{', '[']) {
            self.json.push(',');
        }
        key.map_or(Ok(()), |key| self.write(format_args!("{}:", Quoted(key))))
    }

    fn write(&mut self, text: impl Display) -> ReadResult<()> {
        let before = self.json.len();
        write!(self.json, "{text}").expect("writing to a string does not fail");
        self.cancellation.spend(1 + (self.json.len() - before) / 8)?;
        if self.json.len() > self.bytes_max {
            return Err(invalid(format_args!("as JSON, it exceeds {} bytes", self.bytes_max)));
        }
        Ok(())
    }
}
