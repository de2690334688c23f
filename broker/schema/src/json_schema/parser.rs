//! Builds the graph of the subschemas that the root can reach. It uses a queue instead of recursion.
//!
//! A keyword must have the right type, but the meta-schema is not enforced: other registries accept, for
//! example, duplicates in `required`.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU64;

use referencing::Draft;
use serde_json::Value;

use super::assertions::{Assertions, parse_count};
use super::budget::BYTES_PER_STEP;
use super::graph::{
    ArrayKeywords, Branch, CONTENT_KEYWORDS, Contains, Graph, Node, NodeId, ObjectKeywords, Reference,
};
use super::nesting;
use super::patterns::Patterns;
use super::resources::{Resources, Subschema};
use super::type_names::{JsonType, JsonTypeSet};
use super::values::{self, excerpt};
use crate::cancellation::Cancellation;
use crate::error::SchemaError;
use crate::limits::check_parsed_bytes;
use crate::source::Origin;

/// Returns the graph and an upper bound on its memory. The documents take `document_bytes` meanwhile.
pub(super) fn parse(
    root: &Value,
    dependencies: &[(&str, Value)],
    origin: Origin,
    document_bytes: usize,
    cancellation: &Cancellation<'_>,
) -> Result<(Graph, usize), SchemaError> {
    let mut parser = Parser {
        graph: Graph {
            nodes: vec![Node::default(), Node::default()],
            patterns: Patterns::new(origin),
            ..Graph::default()
        },
        cancellation,
        resources: Resources::new(root, dependencies),
        ids: HashMap::new(),
        queue: VecDeque::new(),
        current: Subschema { value: root, resource: 0 },
    };
    parser.graph.root = parser.child(root);
    let mut bytes = 2 * size_of::<Node>();
    while let Some(subschema) = parser.queue.pop_front() {
        parser.current = subschema;
        let node = parser.node().or_else(|reason| match origin {
            Origin::Stored | Origin::Lenient => Ok(Node { defect: Some(reason), ..Node::default() }),
            Origin::New => Err(SchemaError(reason + &location(root, dependencies, subschema.value))),
        })?;
        parser.graph.weight += node.weight;
        parser.graph.has_dynamic_references |= node.references.iter().any(|it| it.dynamic_anchor.is_some());
        bytes += node.memory_bytes() + parser.add_dynamic_anchors();
        parser.graph.nodes.push(node);
        check_parsed_bytes(document_bytes + bytes + parser.graph.patterns.memory_bytes(), origin)?;
        cancellation.check().map_err(|error| SchemaError(error.to_string()))?;
        if parser.ids.len() > SUBSCHEMAS_MAX {
            return Err(SchemaError(format!("the schema has more than {SUBSCHEMAS_MAX} subschemas")));
        }
    }
    parser.graph.nodes.shrink_to_fit();
    if origin == Origin::New {
        nesting::check(&parser.graph)?;
    }
    bytes += parser.graph.patterns.memory_bytes();
    Ok((parser.graph, bytes))
}

struct Parser<'a> {
    graph: Graph,
    cancellation: &'a Cancellation<'a>,
    resources: Resources<'a>,
    ids: HashMap<*const Value, NodeId>,
    /// In the order of their ids.
    queue: VecDeque<Subschema<'a>>,
    current: Subschema<'a>,
}

impl<'a> Parser<'a> {
    fn node(&mut self) -> Result<Node, String> {
        let schema = self.current.value.as_object().ok_or("a schema must be an object or a boolean")?;
        let bare = Node {
            resource: self.current.resource,
            weight: 1,
            has_default: schema.contains_key("default"),
            references: self.references()?,
            ..Node::default()
        };
        if self.draft() <= Draft::Draft7 && !bare.references.is_empty() {
            return Ok(bare);
        }
        let types = self.get("type").map(parse_types).transpose()?;
        let implied_types = schema.keys().filter_map(|keyword| implied_type(keyword));
        let implied_types = implied_types.fold(JsonTypeSet::default(), JsonTypeSet::insert);
        let other_types = schema.keys().filter_map(|it| self.get(it).and(constrained_type(it)));
        let node = Node {
            types,
            implied_types,
            constrained_types: other_types.fold(implied_types, JsonTypeSet::insert),
            content: CONTENT_KEYWORDS.map(|keyword| NonZeroU64::new(fingerprint(self.get(keyword)?))),
            assertions: Assertions::parse(schema, types, self.draft())?,
            pattern: self
                .string("pattern")?
                .map(|text| self.graph.patterns.add(text, self.cancellation))
                .transpose()?,
            all_of: self.branches("allOf")?.unwrap_or_default(),
            any_of: self.branches("anyOf")?,
            one_of: self.branches("oneOf")?,
            not: self.subschema("not"),
            conditional: self
                .get("if")
                .map(|_| ["if", "then", "else"].map(|it| self.subschema(it).unwrap_or(NodeId::TRUE))),
            object: self.object_keywords()?,
            array: self.array_keywords()?,
            ..bare
        };
        Ok(Node { weight: weight(&node), ..node })
    }

    fn references(&mut self) -> Result<Vec<Reference>, String> {
        let mut references = Vec::new();
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            let Some(text) = self.string(keyword)? else { continue };
            let target = self.resources.resolve(text, self.current.resource).ok_or_else(|| {
                format!("{keyword} {} is neither in the schema nor among its references", excerpt(text))
            })?;
            let anchors = &self.resources.list[target.resource].dynamic_anchors;
            let anchor =
                text.split_once('#').filter(|(_, name)| keyword != "$ref" && anchors.contains_key(name));
            // With a single candidate it is an ordinary reference, whose circles are found.
            let anchor = anchor.filter(|(_, name)| {
                let resources = &self.resources.list;
                resources.len() > SCANNED_RESOURCES_MAX
                    || resources.iter().filter(|it| it.dynamic_anchors.contains_key(name)).count() > 1
            });
            references.push(Reference {
                dynamic_anchor: anchor.map(|it| it.1.to_owned()),
                target: self.id(target),
            });
        }
        Ok(references)
    }

    fn branches(&mut self, keyword: &str) -> Result<Option<Vec<Branch>>, String> {
        let branches = self.typed(keyword, Value::as_array, "an array")?;
        let branch = |value| Branch { node: self.child(value), fingerprint: fingerprint(value) };
        Ok(branches.map(|branches| branches.iter().map(branch).collect()))
    }

    fn object_keywords(&mut self) -> Result<ObjectKeywords, String> {
        let mut object = ObjectKeywords {
            properties: self
                .members("properties")?
                .map(|(name, it)| (name.clone(), self.child(it)))
                .collect(),
            additional: self.subschema("additionalProperties"),
            unevaluated: self.subschema("unevaluatedProperties"),
            names: self.subschema("propertyNames"),
            required: self.typed("required", parse_names, "an array of strings")?.unwrap_or_default(),
            ..ObjectKeywords::default()
        };
        for (pattern, value) in self.members("patternProperties")? {
            object.patterns.push((self.graph.patterns.add(pattern, self.cancellation)?, self.child(value)));
        }
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, value) in self.members(keyword)? {
                if let Some(names) = parse_names(value) {
                    object.dependent_required.insert(name.clone(), names);
                } else {
                    object.dependent_schemas.insert(name.clone(), self.child(value));
                }
            }
        }
        Ok(object)
    }

    fn array_keywords(&mut self) -> Result<ArrayKeywords, String> {
        let (prefix, rest) = match self.get("items") {
            Some(Value::Array(prefix)) => (Some(prefix), "additionalItems"),
            _ => (self.typed("prefixItems", Value::as_array, "an array")?, "items"),
        };
        let count = |keyword, default| self.get(keyword).map_or(Ok(default), |it| parse_count(keyword, it));
        let (count_min, count_max) = (count("minContains", 1)?, count("maxContains", u64::MAX)?);
        let evaluates_items = self.draft() >= Draft::Draft202012;
        Ok(ArrayKeywords {
            prefix: prefix.into_iter().flatten().map(|item| self.child(item)).collect(),
            rest: self.subschema(rest),
            unevaluated: self.subschema("unevaluatedItems"),
            contains: self.subschema("contains").map(|node| Contains {
                node,
                count_min,
                count_max,
                evaluates_items,
            }),
        })
    }

    /// Covers the resources that were added since the last call, as a reference to a meta-schema does.
    /// Returns an upper bound on the memory that this adds.
    fn add_dynamic_anchors(&mut self) -> usize {
        let mut bytes = 0;
        for resource in self.graph.dynamic_anchors.len()..self.resources.list.len() {
            let mut anchors = BTreeMap::new();
            for (name, value) in self.resources.list[resource].dynamic_anchors.clone() {
                anchors.insert(name.to_owned(), self.id(Subschema { value, resource }));
                bytes += values::MAP_BYTES + name.len();
            }
            self.graph.dynamic_anchors.push(anchors);
            bytes += 96;
        }
        bytes
    }

    fn subschema(&mut self, keyword: &str) -> Option<NodeId> {
        self.get(keyword).map(|value| self.child(value))
    }

    fn child(&mut self, value: &'a Value) -> NodeId {
        self.id(self.resources.locate(value, self.current.resource))
    }

    fn id(&mut self, subschema: Subschema<'a>) -> NodeId {
        let next = NodeId(NodeId::FALSE.0 + 1 + self.ids.len() as u32);
        match subschema.value {
            Value::Bool(true) => NodeId::TRUE,
            Value::Bool(false) => NodeId::FALSE,
            value => *self.ids.entry(value).or_insert_with(|| {
                self.queue.push_back(subschema);
                next
            }),
        }
    }

    fn members(
        &self,
        keyword: &str,
    ) -> Result<impl Iterator<Item = (&'a String, &'a Value)> + use<'a>, String> {
        Ok(self.typed(keyword, Value::as_object, "an object")?.into_iter().flatten())
    }

    fn string(&self, keyword: &str) -> Result<Option<&'a str>, String> {
        self.typed(keyword, Value::as_str, "a string")
    }

    fn typed<T>(
        &self,
        keyword: &str,
        read: fn(&'a Value) -> Option<T>,
        expected: &str,
    ) -> Result<Option<T>, String> {
        self.get(keyword)
            .map(|value| read(value).ok_or_else(|| format!("{keyword} must be {expected}")))
            .transpose()
    }

    /// The value of a keyword, unless it belongs to a later draft.
    fn get(&self, keyword: &str) -> Option<&'a Value> {
        self.current.value.get(keyword).filter(|_| self.draft() >= first_draft(keyword))
    }

    fn draft(&self) -> Draft {
        self.resources.list[self.current.resource].draft
    }
}

fn first_draft(keyword: &str) -> Draft {
    match keyword {
        "contains" | "propertyNames" => Draft::Draft6,
        "if" => Draft::Draft7,
        "$recursiveRef" | "dependentRequired" | "dependentSchemas" => Draft::Draft201909,
        "minContains" | "maxContains" | "unevaluatedItems" | "unevaluatedProperties" => Draft::Draft201909,
        "$dynamicRef" | "prefixItems" => Draft::Draft202012,
        _ => Draft::Draft4,
    }
}

fn implied_type(keyword: &str) -> Option<JsonType> {
    Some(match keyword {
        "minLength" | "maxLength" | "pattern" => JsonType::String,
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => JsonType::Number,
        "items" | "prefixItems" | "minItems" | "maxItems" | "uniqueItems" => JsonType::Array,
        "properties" | "patternProperties" | "additionalProperties" | "required" => JsonType::Object,
        "dependencies" | "dependentRequired" | "dependentSchemas" => JsonType::Object,
        "minProperties" | "maxProperties" => JsonType::Object,
        _ => return None,
    })
}

/// For the keywords that imply no type.
fn constrained_type(keyword: &str) -> Option<JsonType> {
    match keyword {
        "contains" | "unevaluatedItems" => Some(JsonType::Array),
        "propertyNames" | "unevaluatedProperties" => Some(JsonType::Object),
        _ => CONTENT_KEYWORDS.contains(&keyword).then_some(JsonType::String),
    }
}

fn fingerprint(value: &Value) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

fn parse_types(value: &Value) -> Result<JsonTypeSet, String> {
    let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let types = names
        .iter()
        .try_fold(JsonTypeSet::default(), |set, name| Some(set.insert(JsonType::named(name.as_str()?)?)));
    types.filter(|set| set.len() > 0).ok_or_else(|| format!("unknown type {}", excerpt(&value.to_string())))
}

fn parse_names(value: &Value) -> Option<BTreeSet<String>> {
    value.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}

fn weight(node: &Node) -> usize {
    let ObjectKeywords { required, dependent_required, dependent_schemas, .. } = &node.object;
    let names = required.iter().chain(dependent_schemas.keys()).chain(dependent_required.keys());
    let names = names.chain(dependent_required.values().flatten());
    let lookups: usize = names.map(|name| 1 + name.len() / BYTES_PER_STEP).sum();
    1 + lookups + values::weight(&node.assertions.keywords) / ENUM_VALUES_PER_STEP
}

fn location(root: &Value, dependencies: &[(&str, Value)], subschema: &Value) -> String {
    let within = |document| {
        values::path(document, subschema)
            .map(|path| if path.is_empty() { path } else { format!(" at {path}") })
    };
    let mut others = dependencies.iter().filter_map(|(name, it)| Some(format!("{} in {name}", within(it)?)));
    within(root).or_else(|| others.next()).unwrap_or_default()
}

const SUBSCHEMAS_MAX: usize = 200_000;
const ENUM_VALUES_PER_STEP: usize = 32;
const SCANNED_RESOURCES_MAX: usize = 64;
