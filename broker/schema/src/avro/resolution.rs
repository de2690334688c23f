//! Whether one schema can read all that another can write, by the specification's schema resolution.

use std::collections::HashMap;
use std::fmt;
use std::mem::discriminant;

use super::graph::{Enum, Field, Graph, Kind, Node, NodeId, Record};
use crate::compatibility::{Direction, Incompatibility};

pub(super) fn check(reader: &Graph, writer: &Graph, direction: Direction) -> Vec<Incompatibility> {
    let (verdicts, path, findings) = Default::default();
    let mut resolver = Resolver { reader, writer, direction, verdicts, path, findings, steps: 0 };
    match resolver.reads(reader.root, writer.root) {
        Ok(_) => resolver.findings,
        Err(TooComplex) => {
            let description =
                format!("Comparing the schemas exceeds {DEPTH_MAX} levels or {STEPS_MAX} steps");
            vec![Incompatibility { kind: "SCHEMA_TOO_COMPLEX", description }]
        }
    }
}

struct Resolver<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    direction: Direction,
    /// For pairs of named types. A pair that is being compared counts as compatible, which ends a recursion.
    verdicts: HashMap<(NodeId, NodeId), bool>,
    /// The segments of a JSON pointer into the reader's schema.
    path: Vec<String>,
    findings: Vec<Incompatibility>,
    steps: usize,
}

struct TooComplex;

/// `false` comes with at least one finding.
type Verdict = Result<bool, TooComplex>;

impl Resolver<'_> {
    fn reads(&mut self, reader_id: NodeId, writer_id: NodeId) -> Verdict {
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        self.spend(PAIR_STEPS)?;
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                branches.iter().try_fold(true, |all, branch| Ok(self.reads(reader_id, *branch)? && all))
            }
            (Kind::Union(branches), _) => self.any_reads(branches, writer_id),
            _ if !self.matches(reader, writer)? => {
                let is_same_kind = discriminant(&reader.kind) == discriminant(&writer.kind);
                Ok(self.mismatch(
                    if is_same_kind { "NAME_MISMATCH" } else { "TYPE_MISMATCH" },
                    reader,
                    writer,
                ))
            }
            (Kind::Array(reader), Kind::Array(writer)) => self.reads_at("items".into(), *reader, *writer),
            (Kind::Map(reader), Kind::Map(writer)) => self.reads_at("values".into(), *reader, *writer),
            _ if reader.name().is_some() => self.reads_named(reader_id, writer_id),
            _ => Ok(true),
        }
    }

    fn reads_at(&mut self, segment: String, reader: NodeId, writer: NodeId) -> Verdict {
        self.path.push(segment);
        let verdict = self.reads(reader, writer);
        self.path.pop();
        verdict
    }

    fn any_reads(&mut self, branches: &[NodeId], writer_id: NodeId) -> Verdict {
        let (writer, findings_before) = (&self.writer[writer_id], self.findings.len());
        for (index, branch) in branches.iter().enumerate() {
            if self.matches(&self.reader[*branch], writer)?
                && self.reads_at(index.to_string(), *branch, writer_id)?
            {
                self.findings.truncate(findings_before);
                return Ok(true);
            }
        }
        let problem = format_args!("has no branch that reads '{writer}'");
        Ok(self.report("MISSING_UNION_BRANCH", format_args!("union"), problem))
    }

    /// Compares kinds and names, but not contents.
    fn matches(&mut self, reader: &Node, writer: &Node) -> Result<bool, TooComplex> {
        self.spend(1 + reader.declaration.as_ref().map_or(0, |it| it.aliases.len()))?;
        let is_promoted = matches!(
            (&writer.kind, &reader.kind),
            (Kind::Int, Kind::Long | Kind::Float | Kind::Double)
                | (Kind::Long, Kind::Float | Kind::Double)
                | (Kind::Float, Kind::Double)
                | (Kind::String, Kind::Bytes)
                | (Kind::Bytes, Kind::String)
        );
        let names = reader.declaration.as_ref().zip(writer.name());
        let has_name =
            names.is_none_or(|(it, name)| it.name.simple == name.simple || it.aliases.contains(name));
        Ok(is_promoted || discriminant(&reader.kind) == discriminant(&writer.kind) && has_name)
    }

    fn reads_named(&mut self, reader_id: NodeId, writer_id: NodeId) -> Verdict {
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        if let Some(verdict) = self.verdicts.get(&(reader_id, writer_id)) {
            return Ok(*verdict || self.mismatch("TYPE_MISMATCH", reader, writer));
        }
        self.verdicts.insert((reader_id, writer_id), true);
        let verdict = match (&reader.kind, &writer.kind) {
            (Kind::Record(reader), Kind::Record(writer)) => self.reads_fields(reader, writer)?,
            (Kind::Enum(reader), Kind::Enum(writer)) => self.reads_symbols(reader, writer)?,
            (Kind::Fixed(size), Kind::Fixed(written)) if size != written => {
                let problem = format_args!("has {size} bytes, but {written}");
                self.report("FIXED_SIZE_MISMATCH", format_args!("type '{reader}'"), problem)
            }
            _ => true,
        };
        self.verdicts.insert((reader_id, writer_id), verdict);
        Ok(verdict)
    }

    fn reads_fields(&mut self, reader: &Record, writer: &Record) -> Verdict {
        let mut verdict = true;
        for (index, field) in reader.fields.iter().enumerate() {
            self.spend(PAIR_STEPS + field.aliases.len())?;
            let mut matches =
                [&field.name].into_iter().chain(&field.aliases).filter_map(|name| writer.field(name));
            let written = matches.next();
            if written.is_some_and(|first| matches.any(|other| other.name != first.name)) {
                // Java's reader gives both the same name, and then fails on every record.
                let problem = format_args!("matches more than one field by its name and aliases");
                verdict = self.report_field("READER_FIELD_MATCHES_MULTIPLE_FIELDS", index, field, problem);
            } else if let Some(written) = written {
                verdict &= self.reads_at(format!("fields/{index}/type"), field.node, written.node)?;
            } else if field.default.is_none() {
                let problem = format_args!("has no default value and is missing");
                verdict = self.report_field("READER_FIELD_MISSING_DEFAULT_VALUE", index, field, problem);
            }
        }
        Ok(verdict)
    }

    fn report_field(
        &mut self,
        kind: &'static str,
        index: usize,
        field: &Field,
        problem: fmt::Arguments<'_>,
    ) -> bool {
        self.path.push(format!("fields/{index}"));
        let verdict = self.report(kind, format_args!("field '{}'", field.name), problem);
        self.path.pop();
        verdict
    }

    fn reads_symbols(&mut self, reader: &Enum, writer: &Enum) -> Verdict {
        self.spend(writer.symbols.len())?;
        let is_known = |symbol: &String| reader.positions.contains_key(symbol);
        let missing: Vec<_> = writer.symbols.iter().filter(|it| !is_known(it)).take(FINDINGS_MAX).collect();
        let problem = format_args!("has no default and lacks the symbols {missing:?}");
        Ok(missing.is_empty()
            || reader.default.as_ref().is_some_and(is_known)
            || self.report("MISSING_ENUM_SYMBOLS", format_args!("enum"), problem))
    }

    fn mismatch(&mut self, kind: &'static str, reader: &Node, writer: &Node) -> bool {
        self.report(kind, format_args!("type '{reader}'"), format_args!("cannot read '{writer}'"))
    }

    /// Returns the verdict that goes with a finding.
    fn report(&mut self, kind: &'static str, what: fmt::Arguments<'_>, problem: fmt::Arguments<'_>) -> bool {
        if self.findings.len() < FINDINGS_MAX {
            let ((reader, writer), path) = (self.direction.labels(), self.path.join("/"));
            let description = format!(
                "The {what} at path '/{path}' in the {reader} schema {problem} in the {writer} schema"
            );
            self.findings.push(Incompatibility { kind, description });
        }
        false
    }

    fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.steps += steps;
        if self.steps > STEPS_MAX || self.path.len() > DEPTH_MAX { Err(TooComplex) } else { Ok(()) }
    }
}

const FINDINGS_MAX: usize = 50;
/// Names let types nest more deeply than their text does.
const DEPTH_MAX: usize = 200;
/// A step is one comparison of names. Two unions take a quadratic number.
const STEPS_MAX: usize = 10_000_000;
const PAIR_STEPS: usize = 10;
