//! Builds the graph of a schema and its references. The depth of the JSON bounds the recursion.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::graph::{Declaration, Enum, Field, Graph, Kind, Logical, Node, NodeId, Record};
use super::name::{Name, is_identifier};
use super::{defaults, numbers};
use crate::json_text::{Document, Json};
use crate::limits::{SCHEMA_DEPTH_MAX, check_parsed_bytes};
use crate::source::{Origin, Source};

pub(super) fn parse(source: &Source<'_>) -> Result<Graph, String> {
    let mut parser = Parser::default();
    for dependency in source.dependencies {
        parser
            .document(dependency.text, source.origin)
            .map_err(|why| format!("reference {}: {why}", dependency.name))?;
    }
    parser.is_strict = source.origin == Origin::New;
    parser.graph.first_own = parser.graph.nodes.len();
    parser.graph.root = parser.document(source.text, source.origin)?;
    if parser.is_strict {
        defaults::check(&parser.graph)?;
    }
    Ok(parser.graph)
}

#[derive(Default)]
struct Parser {
    graph: Graph,
    /// The names that have been used ahead of their definitions.
    undefined: BTreeMap<NodeId, Name>,
    is_strict: bool,
}

impl Parser {
    fn document(&mut self, text: &str, origin: Origin) -> Result<NodeId, String> {
        let document = Document::parse_with_comments(text, SCHEMA_DEPTH_MAX)?;
        self.graph.memory_bytes += TOKEN_BYTES * document.root().token_count() + 3 * text.len();
        check_parsed_bytes(self.graph.memory_bytes, origin).map_err(|error| error.0)?;
        let mut json = Json::of(document.root())?;
        json.map_numbers(numbers::respell);
        let root = self.node(&json, &Arc::default())?;
        self.undefined
            .values()
            .next()
            .map_or(Ok(root), |name| Err(format!("the type `{name}` is not defined")))
    }

    fn node(&mut self, json: &Json, namespace: &Arc<str>) -> Result<NodeId, String> {
        let keyword = match json {
            Json::String(name) => name,
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) => required_text(json, "type")?,
            _ => return Err("a type must be a name, an object or an array".to_owned()),
        };
        let kind = match (json, keyword) {
            (Json::Object(_), "record" | "error" | "enum" | "fixed") => {
                return self.named(json, keyword, namespace);
            }
            (Json::Object(_), "array") => Kind::Array(self.node(required(json, "items")?, namespace)?),
            (Json::Object(_), "map") => Kind::Map(self.node(required(json, "values")?, namespace)?),
            _ => match Kind::primitive(keyword) {
                Some(kind) => kind,
                None => return Ok(self.reference(keyword, namespace)),
            },
        };
        let (logical, properties) = (Logical::of(&kind, json), properties(json, TYPE_KEYS));
        Ok(self.add(Node { logical, properties, ..Node::plain(kind) }))
    }

    fn union(&mut self, branches: &[Json], namespace: &Arc<str>) -> Result<NodeId, String> {
        let (mut ids, mut seen) = (Vec::new(), HashSet::new());
        for branch in branches {
            if branch.as_array().is_some() {
                return Err("a union must not directly contain a union".to_owned());
            }
            let id = self.node(branch, namespace)?;
            let node = &self.graph[id];
            if !seen.insert(node.name().map(|_| id).ok_or(node.kind.keyword())) {
                return Err(format!("a union contains `{node}` twice"));
            }
            ids.push(id);
        }
        Ok(self.add(Node::plain(Kind::Union(ids.into()))))
    }

    fn reference(&mut self, text: &str, namespace: &Arc<str>) -> NodeId {
        let (name, names) = (Name::new(text, namespace), &self.graph.names);
        let known = names.get(&name).or_else(|| names.get(&Name::new(text, &Arc::default())));
        known.copied().unwrap_or_else(|| self.reserve(name))
    }

    /// Adds a node that its definition will replace.
    fn reserve(&mut self, name: Name) -> NodeId {
        let declaration = Some(Box::new(Declaration { name: name.clone(), aliases: Vec::new(), doc: None }));
        let id = self.add(Node { declaration, ..Node::plain(Kind::Null) });
        self.graph.names.insert(name.clone(), id);
        self.undefined.insert(id, name);
        id
    }

    fn named(&mut self, json: &Json, keyword: &str, enclosing: &Arc<str>) -> Result<NodeId, String> {
        let declaration = self.declaration(json, enclosing)?;
        let name = &declaration.name;
        let id = self.graph.names.get(name).copied().unwrap_or_else(|| self.reserve(name.clone()));
        let is_first = self.undefined.remove(&id).is_some();
        let kind = match keyword {
            "enum" => self.enumeration(json),
            "fixed" => fixed(json),
            _ => self.record(json, keyword == "error", &name.namespace),
        };
        let kind = kind.map_err(|why| format!("{keyword} {name}: {why}"))?;
        if is_first {
            let mut properties = properties(json, TYPE_KEYS);
            properties.retain(|(key, _)| keyword != "enum" || key != "default");
            let (logical, declaration) = (Logical::of(&kind, json), Some(Box::new(declaration)));
            self.graph.nodes[id] = Node { kind, logical, declaration, properties };
        } else if !self.is_same(&self.graph[id].kind, &kind) {
            return Err(format!("the type `{name}` has two different definitions"));
        }
        Ok(id)
    }

    fn declaration(&self, json: &Json, enclosing: &Arc<str>) -> Result<Declaration, String> {
        let namespace = optional_text(json, "namespace").map_or_else(|| enclosing.clone(), Arc::from);
        let name = Name::new(required_text(json, "name")?, &namespace);
        self.check_name(&name.simple)?;
        check_length(&name.namespace)?;
        if !name.namespace.is_empty() {
            name.namespace.split('.').try_for_each(|part| self.check_name(part))?;
        } else if Kind::primitive(&name.simple).is_some() {
            return Err(format!("`{name}` is the name of a primitive type"));
        }
        let mut aliases: Vec<_> = aliases(json)?.iter().map(|it| Name::new(it, &name.namespace)).collect();
        let mut seen = HashSet::new();
        aliases.retain(|alias| seen.insert(alias.clone()));
        Ok(Declaration { name, aliases, doc: optional_text(json, "doc") })
    }

    fn record(&mut self, json: &Json, is_error: bool, namespace: &Arc<str>) -> Result<Kind, String> {
        let mut fields = Vec::new();
        for field in required(json, "fields")?.as_array().ok_or("`fields` must be an array")? {
            let name = required_text(field, "name").map_err(|why| format!("a field's {why}"))?;
            self.check_name(name)?;
            fields.push(self.field(name, field, namespace).map_err(|why| format!("field {name}: {why}"))?);
        }
        let positions = positions(fields.iter().map(|field| &field.name))?;
        let required_count = fields.iter().filter(|field| field.default.is_none()).count();
        Ok(Kind::Record(Box::new(Record { fields, positions, required_count, is_error })))
    }

    fn field(&mut self, name: &str, json: &Json, namespace: &Arc<str>) -> Result<Field, String> {
        let node = self.node(required(json, "type")?, namespace)?;
        let order = optional_text(json, "order").map(|it| it.to_lowercase()).filter(|it| it != "ascending");
        if self.is_strict && !matches!(order.as_deref(), None | Some("descending" | "ignore")) {
            return Err("`order` must be ascending, descending or ignore".to_owned());
        }
        let mut default = json.get("default").cloned();
        if let (Kind::Float | Kind::Double, Some(Json::String(text))) = (&self.graph[node].kind, &default) {
            default = text.parse().ok().map(numbers::double).or(default);
        }
        let (doc, properties) = (optional_text(json, "doc"), properties(json, FIELD_KEYS));
        Ok(Field { name: name.to_owned(), node, doc, default, order, aliases: aliases(json)?, properties })
    }

    fn enumeration(&self, json: &Json) -> Result<Kind, String> {
        let symbols = texts(required(json, "symbols")?).ok_or("`symbols` must be an array of strings")?;
        symbols.iter().try_for_each(|symbol| self.check_name(symbol))?;
        let (positions, default) = (positions(symbols.iter())?, optional_text(json, "default"));
        if self.is_strict && default.as_ref().is_some_and(|it| !positions.contains_key(it)) {
            return Err("the default is not one of the symbols".to_owned());
        }
        Ok(Kind::Enum(Box::new(Enum { symbols, positions, default })))
    }

    /// Whether a repeated definition agrees with the first, as when two references embed the same type.
    fn is_same(&self, first: &Kind, second: &Kind) -> bool {
        let same = |a: &NodeId, b: &NodeId| match (&self.graph[*a], &self.graph[*b]) {
            (a, b) if a.name().or(b.name()).is_none() => self.is_same(&a.kind, &b.kind),
            _ => a == b,
        };
        match (first, second) {
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same(a, b),
            (Kind::Union(a), Kind::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
            }
            (Kind::Record(a), Kind::Record(b)) => {
                let mut pairs = a.fields.iter().zip(&b.fields);
                a.positions == b.positions
                    && pairs.all(|(a, b)| a.default == b.default && same(&a.node, &b.node))
            }
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
            _ => first.keyword() == second.keyword(),
        }
    }

    fn check_name(&self, name: &str) -> Result<(), String> {
        check_length(name)?;
        if self.is_strict && !is_identifier(name) {
            return Err(format!("the name {name:?} must be a letter or `_`, then letters, digits or `_`"));
        }
        Ok(())
    }

    fn add(&mut self, node: Node) -> NodeId {
        self.graph.nodes.push(node);
        self.graph.nodes.len() - 1
    }
}

fn fixed(json: &Json) -> Result<Kind, String> {
    let size = numbers::integer::<i32>(required(json, "size")?).and_then(|it| it.try_into().ok());
    Ok(Kind::Fixed(size.ok_or("`size` must be a number of bytes")?))
}

fn aliases(json: &Json) -> Result<Vec<String>, String> {
    let aliases = json.get("aliases").map_or(Some(Vec::new()), texts);
    let (mut aliases, mut seen) = (aliases.ok_or("`aliases` must be an array of strings")?, HashSet::new());
    aliases.iter().try_for_each(|alias| check_length(alias))?;
    aliases.retain(|alias| seen.insert(alias.clone()));
    Ok(aliases)
}

fn positions<'a>(names: impl Iterator<Item = &'a String>) -> Result<HashMap<String, usize>, String> {
    let mut positions = HashMap::new();
    for name in names {
        if positions.insert(name.clone(), positions.len()).is_some() {
            return Err(format!("`{name}` occurs twice"));
        }
    }
    Ok(positions)
}

fn check_length(name: &str) -> Result<(), String> {
    if name.len() > NAME_BYTES_MAX { Err(format!("a name exceeds {NAME_BYTES_MAX} bytes")) } else { Ok(()) }
}

fn properties(json: &Json, reserved: &[&str]) -> Vec<(String, Json)> {
    let members = json.as_object().unwrap_or_default();
    members.iter().filter(|(key, _)| !reserved.contains(&key.as_str())).cloned().collect()
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json, String> {
    json.get(key).ok_or_else(|| format!("`{key}` is missing"))
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str, String> {
    required(json, key)?.as_str().ok_or_else(|| format!("`{key}` must be a string"))
}

fn optional_text(json: &Json, key: &str) -> Option<String> {
    json.get(key)?.as_str().map(str::to_owned)
}

fn texts(json: &Json) -> Option<Vec<String>> {
    json.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

/// Java drops these keys from the types that have no use for them.
const TYPE_KEYS: &[&str] =
    &["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "type", "values"];
const FIELD_KEYS: &[&str] = &["aliases", "default", "doc", "name", "order", "type"];
/// A name is written once, but hashed and compared at each use.
const NAME_BYTES_MAX: usize = 1024;
/// The most memory that one key or value of the text becomes, besides its characters.
const TOKEN_BYTES: usize = 176;
