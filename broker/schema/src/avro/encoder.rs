//! Converts JSON to the binary encoding. Beyond the specification, a field with a default may be left out,
//! and a union's value needs no label if it suits only one branch.

use super::amounts::{self, EscapedStrings};
use super::binary::{write_bytes, write_long};
use super::decimal::Numeral;
use super::graph::{Graph, Kind, Logical, Node, NodeId, Record};
use super::union::Union;
use super::validator::{check_depth, key_segment};
use super::{defaults, readable, scalar};
use crate::cancellation::Cancellation;
use crate::error::PayloadError;
use crate::json_text::{Document, Json};
use crate::limits::PAYLOAD_DEPTH_MAX;
use crate::notation::{Ambiguity, LABEL_MARK, Notation};

/// `cost_max` bounds the sum of the bytes written and the values visited, for each notation that is tried.
pub(super) fn encode(
    graph: &Graph,
    json: &str,
    notation: Option<Notation>,
    cost_max: usize,
    out: &mut Vec<u8>,
    cancellation: &Cancellation<'_>,
) -> Result<Option<Ambiguity>, PayloadError> {
    cancellation.spend(json.len() / 4)?;
    // A union's label can add a level to each value.
    let document = Document::parse(json, 2 * PAYLOAD_DEPTH_MAX + 1).map_err(PayloadError::new)?;
    let value = Json::of(document.root()).map_err(PayloadError::new)?;
    let escaped = &EscapedStrings::find(document.root(), &value);
    drop(document);
    let start = out.len();
    let mut attempt = |notation| {
        out.truncate(start);
        let (cost_max, findings) = (start + cost_max, Findings::default());
        let mut encoder = Encoder { graph, escaped, out, steps: 0, cost_max, findings, cancellation };
        let result = encoder.value(graph.root, &value, Scope { depth: 0, notation, is_default: false });
        (result, encoder.findings)
    };
    if let Some(notation) = notation {
        return attempt(notation).0.map(|()| None);
    }
    let (result, standard) = attempt(Notation::Standard);
    let Err(standard_error) = result else {
        if let Some(key) = standard.marked_label {
            return Err(PayloadError::new(format!(
                "{key} could be a type or a map's key; name the notation, or write the type without {LABEL_MARK}"
            )));
        }
        return Ok(standard.ambiguity);
    };
    // The notation that gets further is probably the one that was meant.
    match attempt(Notation::Readable) {
        (Err(_), readable) if readable.values < standard.values => Err(standard_error),
        (result, _) => result.map(|()| None),
    }
}

struct Encoder<'a> {
    graph: &'a Graph,
    escaped: &'a EscapedStrings,
    out: &'a mut Vec<u8>,
    steps: usize,
    cost_max: usize,
    findings: Findings,
    cancellation: &'a Cancellation<'a>,
}

/// What the input reveals of its notation.
#[derive(Default)]
struct Findings {
    values: usize,
    /// A key that is a label only in the readable notation.
    marked_label: Option<String>,
    /// The first one.
    ambiguity: Option<Ambiguity>,
}

#[derive(Clone, Copy)]
struct Scope {
    depth: usize,
    notation: Notation,
    /// In a default, a union takes its first suitable branch, and a record ignores unknown keys.
    is_default: bool,
}

impl Scope {
    fn inner(self) -> Result<Self, PayloadError> {
        check_depth(self.depth).map_err(|error| *error)?;
        Ok(Self { depth: self.depth + 1, ..self })
    }

    fn for_default(self) -> Self {
        Self { notation: Notation::Standard, is_default: true, ..self }
    }
}

impl Encoder<'_> {
    fn value(&mut self, id: NodeId, value: &Json, scope: Scope) -> Result<(), PayloadError> {
        self.spend(defaults::cost(value))?;
        self.findings.values += 1;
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
            _ => self.scalar(node, value, scope),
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
                (None, Some(value)) => self.value(field.node, value, scope.for_default()),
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
        let union = Union { graph: self.graph, branches, notation: scope.notation };
        self.spend(union.cost(value))?;
        if let Some([(key, inner)]) = value.as_object().filter(|_| !scope.is_default) {
            if let Some(index) = union.labeled(key) {
                return Ok((index, inner));
            }
            if key.strip_prefix(LABEL_MARK).is_some_and(|label| union.labeled(label).is_some()) {
                self.findings.marked_label = Some(key.clone());
            }
        }
        match (&union.candidates(value, scope.is_default)[..], union.only_type()) {
            ([(_, first), (_, second), ..], _) if !scope.is_default => Err(PayloadError::new(format!(
                "it could be {first} or {second}; name the type, as in {{\"{first}\": ...}}"
            ))),
            // The only type of an optional value gives a more precise error.
            (&[(index, _), ..], _) | ([], Some(index)) => Ok((index, value)),
            ([], None) => {
                let labels: Vec<_> = union.nodes().map(Node::to_string).collect();
                Err(mismatch(&format!("one of [{:.500}]", labels.join(", ")), value))
            }
        }
    }

    fn scalar(&mut self, node: &Node, value: &Json, scope: Scope) -> Result<(), PayloadError> {
        self.spend(scalar::cost(node, scope.notation))?;
        let written = if self.graph.is_raw() {
            scalar::bytes(node, value, scope.notation).map(|bytes| self.out.extend(bytes))
        } else {
            scalar::write(node, value, scope.notation, self.out)
        };
        if let (Some(logical @ Logical::Decimal { .. }), Json::String(text)) = (node.logical, value)
            && !scope.is_default
            && !self.escaped.contains(value)
        {
            self.findings.note_decimal(logical, text);
        }
        written.ok_or_else(|| mismatch(&scalar::expectation(node, scope.notation), value))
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

impl Findings {
    fn note_decimal(&mut self, logical: Logical, text: &str) {
        if self.ambiguity.is_none()
            && amounts::is_amount(text)
            && let Some(bytes) = scalar::latin1(text)
            && let Some(standard_value) = readable::print_bytes(logical, &bytes)
        {
            let is_numeral = Numeral::parse(text).is_some();
            self.ambiguity = Some(Ambiguity { text: text.to_owned(), standard_value, is_numeral });
        }
    }
}

fn mismatch(expected: &str, value: &Json) -> PayloadError {
    PayloadError::new(format!("expected {expected}, found {:.64}", value.to_string()))
}
