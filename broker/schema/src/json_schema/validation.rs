//! Applies a schema's graph to a payload.
//!
//! The `jsonschema` crate sees only one subschema's assertions, and never descends: it limits neither its
//! recursion nor its work, and a small schema can make the one overflow the stack and the other exponential.

use serde_json::{Map, Value};

use super::budget::{Abort, BYTES_PER_STEP, Budget};
use super::graph::{ArrayKeywords, Branch, Graph, Node, NodeId, ObjectKeywords, Reference};
use super::patterns::PatternId;
use super::values::{self, excerpt};
use crate::error::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

pub(super) fn validate(graph: &Graph, payload: &Value, payload_bytes: usize) -> Result<(), PayloadError> {
    let budget = Budget(STEPS_MIN + 4 * graph.weight + STEPS_PER_BYTE * payload_bytes);
    let mut walk = Walk { graph, budget, scope: Vec::new() };
    walk.apply(graph.root, payload, &mut []).map_err(|failure| failure.describe(graph, payload))
}

/// Functions with a parameter `evaluated` set the flags of the members or items that they apply a subschema
/// to. It is empty unless `unevaluatedProperties` or `unevaluatedItems` needs it.
struct Walk<'g> {
    graph: &'g Graph,
    budget: Budget,
    /// The resource of each subschema that is being applied, outermost first.
    scope: Vec<usize>,
}

/// Branches fail in valid payloads too, so the path and the text are left to [`Self::describe`].
struct Failure<'v> {
    value: &'v Value,
    cause: Cause<'v>,
}

enum Cause<'v> {
    Assertions(NodeId),
    Pattern(PatternId),
    Missing(&'v str),
    Other(&'static str),
    Abort(Abort),
}

/// Boxed to keep the frames of the recursion small.
type Outcome<'v, T = ()> = Result<T, Box<Failure<'v>>>;

impl<'g: 'v, 'v> Walk<'g> {
    fn apply(&mut self, id: NodeId, value: &'v Value, evaluated: &mut [bool]) -> Outcome<'v> {
        self.check_assertions(id, value)?;
        let node = &self.graph[id];
        self.scope.push(node.resource);
        let outcome = match (value, node.object.unevaluated, node.array.unevaluated) {
            (Value::Object(_), Some(rest), _) | (Value::Array(_), _, Some(rest)) => {
                self.apply_with_unevaluated(node, rest, value).map(|()| evaluated.fill(true))
            }
            _ => self.apply_subschemas(node, value, evaluated),
        };
        self.scope.pop();
        outcome
    }

    fn check_assertions(&mut self, id: NodeId, value: &'v Value) -> Outcome<'v> {
        let node = &self.graph[id];
        self.spend(node.weight.max(1) + node.assertions.steps(value), value)?;
        let cause = if let Some(defect) = &node.defect {
            Cause::Abort(Abort(defect.clone()))
        } else if self.scope.len() == NESTING_MAX {
            Cause::Abort(Abort(format!("subschemas and references are nested more than {NESTING_MAX} deep")))
        } else if id == NodeId::FALSE {
            Cause::Other("not allowed by the schema")
        } else if !node.assertions.accept(value).map_err(aborted(value))? {
            Cause::Assertions(id)
        } else if let (Some(pattern), Value::String(text)) = (node.pattern, value)
            && !self.is_match(pattern, text, value)?
        {
            Cause::Pattern(pattern)
        } else if let Some(name) = value.as_object().and_then(|members| find_missing(&node.object, members)) {
            Cause::Missing(name)
        } else {
            return Ok(());
        };
        Err(Box::new(Failure { value, cause }))
    }

    fn apply_with_unevaluated(&mut self, node: &'g Node, rest: NodeId, value: &'v Value) -> Outcome<'v> {
        let children = children(value);
        self.spend(children.len(), value)?;
        let mut evaluated = vec![false; children.len()];
        self.apply_subschemas(node, value, &mut evaluated)?;
        for (child, _) in children.into_iter().zip(evaluated).filter(|(_, is_evaluated)| !is_evaluated) {
            self.apply(rest, child, &mut [])?;
        }
        Ok(())
    }

    fn apply_subschemas(&mut self, node: &'g Node, value: &'v Value, evaluated: &mut [bool]) -> Outcome<'v> {
        match value {
            Value::Object(members) => self.apply_to_object(&node.object, members, value, evaluated)?,
            Value::Array(items) => self.apply_to_array(&node.array, items, value, evaluated)?,
            _ => {}
        }
        for reference in &node.references {
            let target = self.target(reference, value)?;
            self.apply(target, value, evaluated)?;
        }
        for part in &node.all_of {
            self.apply(part.node, value, evaluated)?;
        }
        self.apply_alternatives(node, value, evaluated)
    }

    fn apply_alternatives(
        &mut self,
        node: &'g Node,
        value: &'v Value,
        evaluated: &mut [bool],
    ) -> Outcome<'v> {
        if let Some(branches) = &node.any_of {
            self.count_matches(
                branches,
                if evaluated.is_empty() { 1 } else { usize::MAX },
                value,
                evaluated,
            )?;
        }
        if let Some(branches) = &node.one_of
            && self.count_matches(branches, 2, value, evaluated)? > 1
        {
            return fail(value, "the value matches more than one alternative of oneOf");
        }
        if let Some(not) = node.not
            && self.attempt(not, value, &mut [])?.is_ok()
        {
            return fail(value, "the value matches the schema under \"not\"");
        }
        let Some([condition, then, otherwise]) = node.conditional else { return Ok(()) };
        let holds = self.attempt(condition, value, evaluated)?.is_ok();
        self.apply(if holds { then } else { otherwise }, value, evaluated)
    }

    /// Counts up to `enough`, and fails if no branch matches. If only one branch got as far as a field, as in
    /// a nullable object, that is the failure.
    fn count_matches(
        &mut self,
        branches: &[Branch],
        enough: usize,
        value: &'v Value,
        evaluated: &mut [bool],
    ) -> Outcome<'v, usize> {
        let (mut matches, mut candidates, mut candidate) = (0, 0, None);
        for branch in branches {
            match self.attempt(branch.node, value, evaluated)? {
                Ok(()) if matches + 1 == enough => return Ok(enough),
                Ok(()) => matches += 1,
                Err(failure) if failure.is_in_field_of(value) => {
                    (candidates, candidate) = (candidates + 1, Some(failure))
                }
                Err(_) => {}
            }
        }
        match (matches, candidates, candidate) {
            (0, 1, Some(failure)) => Err(failure),
            (0, ..) => fail(value, "the value matches none of the alternatives"),
            _ => Ok(matches),
        }
    }

    /// Applies a subschema that need not match. The outer error is an abort.
    fn attempt(&mut self, id: NodeId, value: &'v Value, evaluated: &mut [bool]) -> Outcome<'v, Outcome<'v>> {
        self.spend(evaluated.len() / BYTES_PER_STEP, value)?;
        let mut copy = evaluated.to_vec();
        match self.apply(id, value, &mut copy) {
            Err(failure) if matches!(failure.cause, Cause::Abort(_)) => Err(failure),
            outcome => Ok(outcome.map(|()| evaluated.copy_from_slice(&copy))),
        }
    }

    fn apply_to_object(
        &mut self,
        object: &ObjectKeywords,
        members: &'v Map<String, Value>,
        value: &'v Value,
        evaluated: &mut [bool],
    ) -> Outcome<'v> {
        self.spend(members.len() / 4, value)?;
        // Order: scalars first, so that a wrong branch of a tagged union fails before it descends.
        for containers in [false, true] {
            for (index, (name, member)) in members.iter().enumerate() {
                if (member.is_object() || member.is_array()) == containers
                    && self.apply_to_member(object, name, member)?
                {
                    mark(evaluated, index);
                }
            }
        }
        for (_, id) in object.dependent_schemas.iter().filter(|(name, _)| members.contains_key(*name)) {
            self.apply(*id, value, evaluated)?;
        }
        Ok(())
    }

    /// Returns whether a subschema applies.
    fn apply_to_member(
        &mut self,
        object: &ObjectKeywords,
        name: &str,
        member: &'v Value,
    ) -> Outcome<'v, bool> {
        self.spend(name.len() / BYTES_PER_STEP, member)?;
        if let Some(names) = object.names {
            self.check_name(names, name, member)?;
        }
        let mut has_pattern = false;
        for (pattern, id) in &object.patterns {
            if self.is_match(*pattern, name, member)? {
                has_pattern = true;
                self.apply(*id, member, &mut [])?;
            }
        }
        match object.properties.get(name).copied().or(object.additional.filter(|_| !has_pattern)) {
            Some(id) => self.apply(id, member, &mut []).map(|()| true),
            None => Ok(has_pattern),
        }
    }

    fn check_name(&mut self, id: NodeId, name: &str, member: &'v Value) -> Outcome<'v> {
        match self.apply(id, &name.into(), &mut []).map_err(|failure| failure.cause) {
            Ok(()) => Ok(()),
            Err(Cause::Abort(abort)) => Err(aborted(member)(abort)),
            Err(_) => fail(member, "the name does not match propertyNames"),
        }
    }

    fn apply_to_array(
        &mut self,
        array: &ArrayKeywords,
        items: &'v [Value],
        value: &'v Value,
        evaluated: &mut [bool],
    ) -> Outcome<'v> {
        for (index, item) in items.iter().enumerate() {
            let Some(id) = array.item(index) else { break };
            self.apply(id, item, &mut [])?;
            mark(evaluated, index);
        }
        let Some(contains) = &array.contains else { return Ok(()) };
        let mut count = 0;
        for (index, item) in items.iter().enumerate() {
            if self.attempt(contains.node, item, &mut [])?.is_ok() {
                count += 1;
                if contains.evaluates_items {
                    mark(evaluated, index);
                }
            }
        }
        match count {
            _ if count < contains.count_min => fail(value, "too few items match \"contains\""),
            _ if count > contains.count_max => fail(value, "too many items match \"contains\""),
            _ => Ok(()),
        }
    }

    fn target(&mut self, reference: &Reference, value: &'v Value) -> Outcome<'v, NodeId> {
        let Some(name) = &reference.dynamic_anchor else { return Ok(reference.target) };
        self.spend(self.scope.len() * (1 + name.len() / BYTES_PER_STEP), value)?;
        let outermost =
            self.scope.iter().find_map(|resource| self.graph.dynamic_anchors[*resource].get(name));
        Ok(outermost.copied().unwrap_or(reference.target))
    }

    fn is_match(&mut self, pattern: PatternId, text: &str, value: &'v Value) -> Outcome<'v, bool> {
        self.graph.patterns.is_match(pattern, text, &mut self.budget).map_err(aborted(value))
    }

    fn spend(&mut self, steps: usize, value: &'v Value) -> Outcome<'v> {
        self.budget.spend(steps).map_err(aborted(value))
    }
}

impl Failure<'_> {
    fn is_in_field_of(&self, value: &Value) -> bool {
        !std::ptr::eq(self.value, value) || matches!(self.cause, Cause::Missing(_))
    }

    fn describe(self, graph: &Graph, payload: &Value) -> PayloadError {
        let mut field = values::path(payload, self.value).unwrap_or_default();
        let reason = match self.cause {
            Cause::Assertions(id) => graph[id].assertions.violation(self.value).unwrap_or_default(),
            Cause::Pattern(id) => format!("the value does not match {}", excerpt(graph.patterns.text(id))),
            Cause::Missing(name) => {
                field = if field.is_empty() { excerpt(name) } else { format!("{field}.{}", excerpt(name)) };
                "required, but missing".to_owned()
            }
            Cause::Other(reason) => reason.to_owned(),
            Cause::Abort(Abort(reason)) => format!("cannot be validated: {reason}"),
        };
        PayloadError { field, reason }
    }
}

fn find_missing<'g>(object: &'g ObjectKeywords, members: &Map<String, Value>) -> Option<&'g String> {
    let dependent = object.dependent_required.iter().filter(|(name, _)| members.contains_key(*name));
    object.required.iter().chain(dependent.flat_map(|it| it.1)).find(|name| !members.contains_key(*name))
}

fn children(value: &Value) -> Vec<&Value> {
    let members = value.as_object().into_iter().flat_map(Map::values);
    members.chain(value.as_array().into_iter().flatten()).collect()
}

fn mark(evaluated: &mut [bool], index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}

fn fail<'v, T>(value: &'v Value, reason: &'static str) -> Outcome<'v, T> {
    Err(Box::new(Failure { value, cause: Cause::Other(reason) }))
}

fn aborted<'v>(value: &'v Value) -> impl Fn(Abort) -> Box<Failure<'v>> {
    move |abort| Box::new(Failure { value, cause: Cause::Abort(abort) })
}

const STEPS_MIN: usize = 10_000;
const STEPS_PER_BYTE: usize = 64;
/// Enough for an object and a reference at every level of the deepest payload.
const NESTING_MAX: usize = 2 * PAYLOAD_DEPTH_MAX + 10;
