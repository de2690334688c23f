//! Resolves a `$ref` within the schema, its registered references and the built-in meta-schemas.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ptr;

use percent_encoding::percent_decode_str;
use referencing::{Draft, SPECIFICATIONS, Uri, unescape_segment, uri};
use serde_json::Value;

/// A subschema, and the index of the innermost resource that contains it.
#[derive(Clone, Copy)]
pub(super) struct Subschema<'a> {
    pub value: &'a Value,
    pub resource: usize,
}

/// A document, or a subschema with its own `$id`.
pub(super) struct Resource<'a> {
    pub draft: Draft,
    /// `$recursiveAnchor` has the empty name.
    pub dynamic_anchors: BTreeMap<&'a str, &'a Value>,
    anchors: HashMap<&'a str, &'a Value>,
    root: &'a Value,
    base: Uri<String>,
}

#[derive(Default)]
pub(super) struct Resources<'a> {
    /// The first is the schema itself.
    pub list: Vec<Resource<'a>>,
    by_name: HashMap<&'a str, usize>,
    by_uri: HashMap<Uri<String>, usize>,
    by_address: HashMap<*const Value, usize>,
}

impl<'a> Resources<'a> {
    pub(super) fn new(root: &'a Value, dependencies: &'a [(&str, Value)]) -> Self {
        let mut resources = Self::default();
        resources.add_document(root, uri::from_str("").expect("an empty URI is valid"), Draft::Draft7);
        let (base, draft) = (resources.list[0].base.clone(), resources.list[0].draft);
        for (name, document) in dependencies {
            let index = resources.add_document(document, join(&base, name).unwrap_or(base.clone()), draft);
            resources.by_name.insert(name.trim_end_matches('#'), index);
        }
        resources
    }

    /// Locates a value that is directly within the resource `parent`.
    pub(super) fn locate(&self, value: &'a Value, parent: usize) -> Subschema<'a> {
        Subschema { value, resource: self.by_address.get(&ptr::from_ref(value)).copied().unwrap_or(parent) }
    }

    pub(super) fn resolve(&mut self, reference: &str, from: usize) -> Option<Subschema<'a>> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let resource = if name.is_empty() { from } else { self.find(name, from)? };
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some(Subschema { value: self.list[resource].anchors.get(&*fragment)?, resource });
        }
        let root = Subschema { value: self.list[resource].root, resource };
        fragment.split('/').skip(1).try_fold(root, |parent, segment| {
            let child = match parent.value {
                Value::Array(items) => items.get(segment.parse::<usize>().ok()?),
                other => other.get(&*unescape_segment(segment)),
            };
            Some(self.locate(child?, parent.resource))
        })
    }

    /// Clients name a reference by the text of its `$ref`, whatever the base URI, so names come first.
    fn find(&mut self, name: &str, from: usize) -> Option<usize> {
        self.by_name.get(name).copied().or_else(|| {
            let uri = join(&self.list[from].base, name)?;
            self.by_uri.get(&uri).copied().or_else(|| {
                let meta_schema = SPECIFICATIONS.resolver(uri.clone()).lookup("#").ok()?.contents();
                Some(self.add_document(meta_schema, uri, Draft::Draft7))
            })
        })
    }

    fn add_document(&mut self, root: &'a Value, uri: Uri<String>, default: Draft) -> usize {
        let draft = draft_of(root, default);
        let base = id_of(root, draft).and_then(|id| join(&uri, id)).unwrap_or(uri.clone());
        let document = self.add_resource(root, base, draft);
        self.by_uri.entry(uri).or_insert(document);
        let mut pending = vec![(root, document)];
        while let Some((value, parent)) = pending.pop() {
            self.list[parent].add_anchors(value);
            for child in children_of(value, self.list[parent].draft) {
                let draft = draft_of(child, self.list[parent].draft);
                let base = id_of(child, draft).and_then(|id| join(&self.list[parent].base, id));
                let base = base.filter(|_| self.list.len() < RESOURCES_MAX);
                pending.push((child, base.map_or(parent, |base| self.add_resource(child, base, draft))));
            }
        }
        document
    }

    fn add_resource(&mut self, root: &'a Value, base: Uri<String>, draft: Draft) -> usize {
        let index = self.list.len();
        self.by_uri.entry(base.clone()).or_insert(index);
        self.by_address.insert(root, index);
        self.list.push(Resource {
            draft,
            dynamic_anchors: BTreeMap::new(),
            anchors: HashMap::new(),
            root,
            base,
        });
        index
    }
}

impl<'a> Resource<'a> {
    fn add_anchors(&mut self, value: &'a Value) {
        let dynamic = match self.draft {
            Draft::Draft201909 => {
                (ptr::eq(value, self.root) && value["$recursiveAnchor"] == true).then_some("")
            }
            Draft::Draft202012 => value["$dynamicAnchor"].as_str(),
            _ => None,
        };
        let in_id = id_of(value, self.draft).and_then(|id| Some(id.split_once('#')?.1));
        let names = [dynamic, in_id, value["$anchor"].as_str()];
        self.anchors.extend(names.into_iter().flatten().map(|name| (name, value)));
        self.dynamic_anchors.extend(dynamic.map(|name| (name, value)));
    }
}

/// The subschemas that can have identifiers and anchors. From draft 2019-09 on, those of `dependencies` cannot.
fn children_of(schema: &Value, draft: Draft) -> impl Iterator<Item = &Value> {
    let members = schema["dependencies"].as_object().filter(|_| draft >= Draft::Draft201909);
    let obsolete: HashSet<_> = members.into_iter().flatten().map(|(_, it)| ptr::from_ref(it)).collect();
    draft.subresources_of(schema).filter(move |child| !obsolete.contains(&ptr::from_ref(*child)))
}

/// A custom meta-schema cannot be fetched, so it is ignored. So is OpenAPI's, although the library knows it.
fn draft_of(schema: &Value, default: Draft) -> Draft {
    let uri = schema["$schema"].as_str().filter(|uri| uri.contains("://json-schema.org/"));
    uri.map(Draft::from_schema_uri).filter(|draft| *draft <= Draft::Draft202012).unwrap_or(default)
}

fn id_of(schema: &Value, draft: Draft) -> Option<&str> {
    let id = schema[if draft == Draft::Draft4 { "id" } else { "$id" }].as_str();
    id.filter(|_| draft > Draft::Draft7 || schema.get("$ref").is_none())
}

/// The URI of the resource that `reference` names. `None` if it is malformed or only a fragment.
fn join(base: &Uri<String>, reference: &str) -> Option<Uri<String>> {
    let name = reference.split('#').next().filter(|name| !name.is_empty())?;
    uri::resolve_against(&base.borrow(), name).ok().filter(|uri| uri.as_str().len() <= URI_BYTES_MAX)
}

/// Each resource holds a copy of its base URI. Beyond these limits, an `$id` names nothing.
const URI_BYTES_MAX: usize = 1024;
const RESOURCES_MAX: usize = 50_000;
