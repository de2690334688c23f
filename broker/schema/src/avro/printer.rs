//! Prints a schema byte for byte as Java does, because its GUID is a hash of the text.

use super::defaults;
use super::graph::{Declaration, Field, Graph, Kind, Node, NodeId};
use super::name::Name;
use crate::json_text::Json;
use crate::limits::SCHEMA_DEPTH_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Canonical,
    /// With sorted properties and aliases.
    Normalized,
    /// With the definitions of the types from references.
    Resolved,
}

/// Returns `None` if the types are nested too deeply.
pub(super) fn print(graph: &Graph, style: Style) -> Option<String> {
    let is_defined = (0..graph.nodes.len()).map(|id| id < graph.first_own && style != Style::Resolved);
    Some(Printer { graph, style, is_defined: is_defined.collect() }.node(graph.root, "", 0)?.to_string())
}

struct Printer<'a> {
    graph: &'a Graph,
    style: Style,
    is_defined: Vec<bool>,
}

type Member = (String, Json);

impl Printer<'_> {
    fn node(&mut self, id: NodeId, enclosing: &str, depth: usize) -> Option<Json> {
        if depth > SCHEMA_DEPTH_MAX {
            return None;
        }
        let (node, depth) = (&self.graph[id], depth + 1);
        if let Some(name) = node.name().filter(|_| std::mem::replace(&mut self.is_defined[id], true)) {
            return Some(Json::String(self.reference(name, enclosing)));
        }
        let (namespace, mut members) =
            (node.name().map_or(enclosing, |it| &it.namespace), head(node, enclosing));
        match &node.kind {
            Kind::Union(branches) => {
                let branches = branches.iter().map(|id| self.node(*id, namespace, depth));
                return branches.collect::<Option<_>>().map(Json::Array);
            }
            Kind::Array(items) => members.push(("items".into(), self.node(*items, namespace, depth)?)),
            Kind::Map(values) => members.push(("values".into(), self.node(*values, namespace, depth)?)),
            Kind::Record(record) => {
                let fields = record.fields.iter().map(|field| self.field(field, namespace, depth));
                members.push(("fields".into(), Json::Array(fields.collect::<Option<_>>()?)));
            }
            Kind::Enum(it) => {
                members.push(texts("symbols", it.symbols.clone()));
                members.extend(it.default.iter().map(|symbol| text("default", symbol)));
            }
            Kind::Fixed(size) => members.push(("size".into(), Json::Number(size.to_string()))),
            primitive if node.properties.is_empty() => return Some(Json::String(primitive.keyword().into())),
            _ => {}
        }
        members.extend(self.properties(&node.properties, logical_keys(node)));
        members.extend(node.declaration.as_ref().and_then(|it| self.aliases(it)));
        Some(Json::Object(members))
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Option<Json> {
        let (mut default, mut aliases) = (field.default.clone(), field.aliases.clone());
        if self.style == Style::Normalized {
            aliases.sort();
            if let Some(default) = &mut default {
                defaults::normalize(self.graph, field.node, default);
                default.sort_keys();
            }
        }
        let mut members = vec![text("name", &field.name)];
        members.push(("type".into(), self.node(field.node, namespace, depth)?));
        members.extend(field.doc.iter().map(|doc| text("doc", doc)));
        members.extend(default.map(|value| ("default".into(), value)));
        members.extend(field.order.iter().map(|order| text("order", order)));
        members.extend((!aliases.is_empty()).then(|| texts("aliases", aliases)));
        members.extend(self.properties(&field.properties, &[]));
        Some(Json::Object(members))
    }

    fn reference(&self, name: &Name, enclosing: &str) -> String {
        let is_keyword = Kind::primitive(&name.simple).is_some()
            || matches!(&*name.simple, "record" | "enum" | "array" | "map" | "union" | "fixed");
        let is_shadowed = || self.graph.names.contains_key(&Name::new(&name.simple, &enclosing.into()));
        match &*name.namespace {
            "" if !enclosing.is_empty() && is_shadowed() => format!(".{name}"),
            namespace if namespace == enclosing && !is_keyword => name.simple.clone(),
            _ => name.to_string(),
        }
    }

    fn aliases(&self, declaration: &Declaration) -> Option<Member> {
        let mut aliases: Vec<&Name> = declaration.aliases.iter().collect();
        if self.style == Style::Normalized {
            aliases.sort_by_key(|alias| alias.to_string());
        }
        let spell = |alias: &Name| match alias.namespace == declaration.name.namespace {
            true => alias.simple.clone(),
            false => format!("{}.{}", alias.namespace, alias.simple),
        };
        (!aliases.is_empty()).then(|| texts("aliases", aliases.into_iter().map(spell).collect()))
    }

    fn properties(&self, properties: &[Member], first_keys: &[&str]) -> Vec<Member> {
        let mut properties = properties.to_vec();
        if self.style == Style::Normalized {
            properties.sort_by_cached_key(|(key, _)| (!first_keys.contains(&key.as_str()), key.clone()));
            properties.iter_mut().for_each(|(_, value)| value.sort_keys());
        }
        properties
    }
}

fn head(node: &Node, enclosing: &str) -> Vec<Member> {
    let mut members = vec![text("type", node.kind.keyword())];
    if let Some(Declaration { name, doc, .. }) = node.declaration.as_deref() {
        members.push(text("name", &name.simple));
        members.extend((*name.namespace != *enclosing).then(|| text("namespace", &name.namespace)));
        members.extend(doc.iter().map(|doc| text("doc", doc)));
    }
    members
}

/// The properties that make up a standard logical type, which the normalized text has first.
fn logical_keys(node: &Node) -> &'static [&'static str] {
    let logical_type = node.properties.iter().find(|(key, _)| key == "logicalType");
    match (&node.kind, logical_type.and_then(|(_, name)| name.as_str()).unwrap_or_default()) {
        (Kind::Bytes | Kind::Fixed(_), "decimal") => &["logicalType", "precision", "scale"],
        (Kind::Bytes, "big-decimal")
        | (Kind::String | Kind::Fixed(16), "uuid")
        | (Kind::Fixed(12), "duration")
        | (Kind::Int, "date" | "time-millis")
        | (Kind::Long, "time-micros" | "timestamp-millis" | "timestamp-micros" | "timestamp-nanos")
        | (Kind::Long, "local-timestamp-millis" | "local-timestamp-micros" | "local-timestamp-nanos") => {
            &["logicalType"]
        }
        _ => &[],
    }
}

fn text(key: &str, value: &str) -> Member {
    (key.to_owned(), Json::String(value.to_owned()))
}

fn texts(key: &str, values: Vec<String>) -> Member {
    (key.to_owned(), Json::Array(values.into_iter().map(Json::String).collect()))
}
