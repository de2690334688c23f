//! Converts the JSON encoding to the binary encoding. Beyond the specification, a field with a default may
//! be left out, and a union's value needs no label if it suits only one branch.

use super::binary::{write_bytes, write_long};
use super::graph::{Graph, Kind, Node, NodeId, Record};
use super::validator::{check_depth, key_segment};
use super::{defaults, numbers};
use crate::cancellation::Cancellation;
use crate::error::PayloadError;
use crate::json_text::Json;
use crate::limits::PAYLOAD_DEPTH_MAX;

/// `cost_max` bounds the sum of the bytes written and the values visited.
pub(super) fn encode(
    graph: &Graph,
    json: &str,
    cost_max: usize,
    out: &mut Vec<u8>,
    cancellation: &Cancellation<'_>,
) -> Result<(), PayloadError> {
    cancellation.spend(json.len() / 4)?;
    // A union's label can add a level to each value.
    let value = Json::parse(json, 2 * PAYLOAD_DEPTH_MAX + 1).map_err(PayloadError::new)?;
    if graph.is_raw()
        && let Json::String(text) = &value
        && let Some(bytes) = latin1(text)
    {
        out.extend(bytes);
        return Ok(());
    }
    let mut encoder = Encoder { graph, cost_max: out.len() + cost_max, out, steps: 0, cancellation };
    encoder.value(graph.root, &value, Scope { depth: 0, is_default: false })
}

struct Encoder<'a> {
    graph: &'a Graph,
    out: &'a mut Vec<u8>,
    steps: usize,
    cost_max: usize,
    cancellation: &'a Cancellation<'a>,
}

#[derive(Clone, Copy)]
struct Scope {
    depth: usize,
    /// In a default, a union takes its first suitable branch, and a record ignores unknown keys.
    is_default: bool,
}

impl Scope {
    fn inner(self) -> Result<Self, PayloadError> {
        check_depth(self.depth).map_err(|error| *error)?;
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

impl Encoder<'_> {
    fn value(&mut self, id: NodeId, value: &Json, scope: Scope) -> Result<(), PayloadError> {
        self.spend(defaults::cost(value))?;
        let node = &self.graph[id];
        match (&node.kind, value) {
            (Kind::Record(record), Json::Object(members)) => self.record(record, members, scope.inner()?),
            (Kind::Array(id), Json::Array(items)) => {
                self.items(*id, items.iter().map(|it| (None, it)), scope.inner()?)
            }
            (Kind::Map(id), Json::Object(members)) => {
                self.items(*id, members.iter().map(|(key, it)| (Some(key.as_str()), it)), scope.inner()?)
            }
            (Kind::Union(branches), _) => {
                let (index, value) = self.branch(branches, value, scope)?;
                write_long(index as i64, self.out);
                self.value(branches[index], value, scope)
            }
            (kind, _) => scalar(kind, value, self.out).ok_or_else(|| mismatch(&expectation(node), value)),
        }
    }

    fn record(
        &mut self,
        record: &Record,
        members: &[(String, Json)],
        scope: Scope,
    ) -> Result<(), PayloadError> {
        let mut given = vec![None; record.fields.len()];
        for (key, value) in members {
            match record.positions.get(key) {
                Some(position) => given[*position] = Some(value),
                None if scope.is_default => {}
                None => {
                    return Err(PayloadError::new("it is not in the schema").within(&format!("{key:.64}")));
                }
            }
        }
        for (field, given) in record.fields.iter().zip(given) {
            let result = match (given, &field.default) {
                (Some(value), _) => self.value(field.node, value, scope),
                (None, Some(value)) => self.value(field.node, value, Scope { is_default: true, ..scope }),
                (None, None) => Err(PayloadError::new("it is missing, and has no default")),
            };
            result.map_err(|error| error.within(&field.name))?;
        }
        Ok(())
    }

    fn items<'j>(
        &mut self,
        id: NodeId,
        items: impl ExactSizeIterator<Item = (Option<&'j str>, &'j Json)>,
        scope: Scope,
    ) -> Result<(), PayloadError> {
        if items.len() > 0 {
            write_long(items.len() as i64, self.out);
        }
        for (index, (key, value)) in items.enumerate() {
            if let Some(key) = key {
                write_bytes(key.as_bytes(), self.out);
            }
            let segment = || key.map_or_else(|| format!("[{index}]"), key_segment);
            self.value(id, value, scope).map_err(|error| error.within(&segment()))?;
        }
        self.out.push(0);
        Ok(())
    }

    /// Returns the index of a union's branch, and the value without its label.
    fn branch<'j>(
        &mut self,
        branches: &[NodeId],
        value: &'j Json,
        scope: Scope,
    ) -> Result<(usize, &'j Json), PayloadError> {
        self.spend(branches.len() * defaults::cost(value))?;
        let nodes = || branches.iter().map(|id| &self.graph[*id]).enumerate();
        if let Some([(label, inner)]) = value.as_object().filter(|_| !scope.is_default)
            && let Some((index, _)) = nodes().find(|(_, node)| node.has_label(label))
        {
            return Ok((index, inner));
        }
        let mut suitable = nodes().filter(|(_, node)| suits(&node.kind, value, scope));
        if let Some((index, first)) = suitable.next() {
            let Some((_, second)) = suitable.next().filter(|_| !scope.is_default) else {
                return Ok((index, value));
            };
            let reason =
                format!("it could be {first} or {second}; name the type, as in {{\"{first}\": ...}}");
            return Err(PayloadError::new(reason));
        }
        let others: Vec<_> = nodes().filter(|(_, node)| !matches!(node.kind, Kind::Null)).collect();
        if let [(index, _)] = others[..] {
            // The only type of an optional value gives a more precise error.
            return Ok((index, value));
        }
        let labels: Vec<_> = nodes().map(|(_, node)| node.to_string()).collect();
        Err(mismatch(&format!("one of [{:.500}]", labels.join(", ")), value))
    }

    fn spend(&mut self, steps: usize) -> Result<(), PayloadError> {
        self.steps += steps;
        self.cancellation.spend(steps)?;
        if self.steps + self.out.len() > self.cost_max {
            return Err(PayloadError::new("the schema's defaults and unions make it too large to encode"));
        }
        Ok(())
    }
}

/// Looks at one level only, so that nested unions need no backtracking.
fn suits(kind: &Kind, value: &Json, scope: Scope) -> bool {
    match (kind, value) {
        (Kind::Array(_), Json::Array(_))
        | (Kind::Map(_), Json::Object(_))
        | (Kind::String, Json::String(_)) => true,
        (Kind::Record(record), Json::Object(members)) => {
            record.has_required(members)
                && (scope.is_default || members.iter().all(|(key, _)| record.field(key).is_some()))
        }
        _ => scalar(kind, value, &mut Vec::new()).is_some(),
    }
}

fn scalar(kind: &Kind, value: &Json, out: &mut Vec<u8>) -> Option<()> {
    match (kind, value) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push((*value).into()),
        (Kind::Int, _) => write_long(numbers::integer::<i32>(value)?.into(), out),
        (Kind::Long, _) => write_long(numbers::integer(value)?, out),
        (Kind::Float, _) => out.extend(numbers::real::<f32>(value)?.to_le_bytes()),
        (Kind::Double, _) => out.extend(numbers::real::<f64>(value)?.to_le_bytes()),
        (Kind::String, Json::String(text)) => write_bytes(text.as_bytes(), out),
        (Kind::Bytes, Json::String(text)) => write_bytes(&latin1(text)?, out),
        (Kind::Fixed(size), Json::String(text)) => out.extend(latin1(text).filter(|it| it.len() == *size)?),
        (Kind::Enum(it), Json::String(symbol)) => write_long(*it.positions.get(symbol)? as i64, out),
        _ => return None,
    }
    Some(())
}

fn latin1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|it| u8::try_from(it).ok()).collect()
}

fn expectation(node: &Node) -> String {
    match &node.kind {
        Kind::Bytes => "bytes, as a string of characters up to U+00FF".to_owned(),
        Kind::Fixed(size) => format!("{size} bytes, as a string of characters up to U+00FF"),
        Kind::Enum(_) => format!("a symbol of {node}"),
        _ => node.to_string(),
    }
}

fn mismatch(expected: &str, value: &Json) -> PayloadError {
    PayloadError::new(format!("expected {expected}, found {:.64}", value.to_string()))
}
