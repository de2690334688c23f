//! Applies a schema's graph to a payload.
//!
//! A library is not used, because none can be cancelled or limits its recursion: a small schema can make it
//! overflow the stack, or run for ever.

use std::borrow::Cow;
use std::collections::HashMap;

use super::budget::{Abort, BYTES_PER_STEP, Budget};
use super::graph::{ArrayKeywords, Branch, Graph, Node, NodeId, ObjectKeywords, Reference};
use super::patterns::PatternId;
use super::values::{self, excerpt};
use crate::cancellation::Cancellation;
use crate::error::PayloadError;
use crate::json_text::{Item, Kind};
use crate::limits::PAYLOAD_DEPTH_MAX;

pub(super) fn validate(
    graph: &Graph,
    payload: Item<'_>,
    cancellation: &Cancellation<'_>,
) -> Result<(), PayloadError> {
    // Every subschema may apply to every value, so only an exponential schema runs out of steps.
    let steps_left = (STEPS_MIN + REPEATS_MAX * graph.weight).saturating_mul(payload.token_count());
    let remembers_below = match graph.has_dynamic_references {
        true => 0,
        false => steps_left.saturating_sub(graph.weight + 8 * payload.token_count()),
    };
    let (scope, names, results) = Default::default();
    let budget = Budget { steps_left, cancellation };
    let mut walk = Walk { graph, budget, scope, names, results, remembers_below, depends_on_keys: false };
    let outcome = walk.apply(graph.root, payload, &mut []);
    outcome
        .and_then(|()| if walk.depends_on_keys { walk.check_keys(payload) } else { Ok(()) })
        .map_err(|failure| failure.describe(graph, payload))
}

/// Functions with a parameter `evaluated` set the flags of the members or items that they apply a subschema
/// to. It is empty unless `unevaluatedProperties` or `unevaluatedItems` needs it.
struct Walk<'v> {
    graph: &'v Graph,
    budget: Budget<'v>,
    /// The resource of each subschema that is being applied, outermost first.
    scope: Vec<usize>,
    /// The buffer for the keys of one object.
    names: Vec<Cow<'v, str>>,
    /// By the target of a reference and the index of a value. Several paths may lead to the same pair.
    results: HashMap<(NodeId, u32), Outcome<'v>>,
    /// Ordinary payloads end with more steps left than this, and do not pay for `results`.
    remembers_below: usize,
    /// Whether an object or an array was compared, or has failed a subschema that need not match.
    depends_on_keys: bool,
}

/// Branches fail in valid payloads too, so the path and the text are left to [`Self::describe`].
#[derive(Clone)]
struct Failure<'v> {
    value: Item<'v>,
    cause: Cause<'v>,
}

#[derive(Clone)]
enum Cause<'v> {
    /// With the position of the rule.
    Assertion(NodeId, usize),
    Pattern(PatternId),
    Missing(&'v str),
    Other(&'static str),
    Abort(Abort),
}

/// Boxed to keep the frames of the recursion small.
type Outcome<'v, T = ()> = Result<T, Box<Failure<'v>>>;

impl<'v> Walk<'v> {
    fn apply(&mut self, id: NodeId, value: Item<'v>, evaluated: &mut [bool]) -> Outcome<'v> {
        self.check_assertions(id, value)?;
        let node = &self.graph[id];
        self.scope.push(node.resource);
        let outcome = match (value.kind(), node.object.unevaluated, node.array.unevaluated) {
            (Kind::Object, Some(rest), _) | (Kind::Array, _, Some(rest)) => {
                self.apply_with_unevaluated(node, rest, value).map(|()| evaluated.fill(true))
            }
            _ => self.apply_subschemas(node, value, evaluated),
        };
        self.scope.pop();
        outcome
    }

    fn check_assertions(&mut self, id: NodeId, value: Item<'v>) -> Outcome<'v> {
        let node = &self.graph[id];
        self.budget.spend(node.weight.max(1)).map_err(aborted(value))?;
        self.depends_on_keys |=
            node.assertions.compares && matches!(value.kind(), Kind::Object | Kind::Array);
        let cause = if let Some(defect) = &node.defect {
            Cause::Abort(Abort(defect.clone()))
        } else if self.scope.len() == NESTING_MAX {
            Cause::Abort(Abort(format!("subschemas and references are nested more than {NESTING_MAX} deep")))
        } else if id == NodeId::FALSE {
            Cause::Other("not allowed by the schema")
        } else if let Some(rule) =
            node.assertions.check(value, self.budget.cancellation).map_err(aborted(value))?
        {
            Cause::Assertion(id, rule)
        } else if let (Some(pattern), Kind::String) = (node.pattern, value.kind())
            && !self.is_match(pattern, &value.string(), value)?
        {
            Cause::Pattern(pattern)
        } else if let Some(name) = self.find_missing(&node.object, value)? {
            Cause::Missing(name)
        } else {
            return Ok(());
        };
        Err(Box::new(Failure { value, cause }))
    }

    fn find_missing(
        &mut self,
        object: &'v ObjectKeywords,
        value: Item<'v>,
    ) -> Outcome<'v, Option<&'v String>> {
        if value.kind() != Kind::Object || object.required.is_empty() && object.dependent_required.is_empty()
        {
            return Ok(None);
        }
        self.collect_names(value)?;
        let dependent = object.dependent_required.iter().filter(|(name, _)| self.has_name(name));
        Ok(object.required.iter().chain(dependent.flat_map(|it| it.1)).find(|name| !self.has_name(name)))
    }

    fn collect_names(&mut self, object: Item<'v>) -> Outcome<'v> {
        self.names.clear();
        self.names.extend(object.members().map(|(key, _)| key.string()));
        if self.names.len() > SCANNED_NAMES_MAX {
            self.names.sort_unstable();
        }
        self.count_work(self.names.iter().map(|it| 2 + it.len() / 16).sum(), object)
    }

    fn has_name(&self, name: &str) -> bool {
        match self.names.len() {
            ..=SCANNED_NAMES_MAX => self.names.iter().any(|it| it == name),
            _ => self.names.binary_search(&name.into()).is_ok(),
        }
    }

    fn apply_with_unevaluated(&mut self, node: &'v Node, rest: NodeId, value: Item<'v>) -> Outcome<'v> {
        self.count_work(value.child_count(), value)?;
        let mut evaluated = vec![false; value.child_count()];
        self.apply_subschemas(node, value, &mut evaluated)?;
        for (child, _) in value.children().zip(evaluated).filter(|(_, is_evaluated)| !is_evaluated) {
            self.apply(rest, child, &mut [])?;
        }
        Ok(())
    }

    fn apply_subschemas(&mut self, node: &'v Node, value: Item<'v>, evaluated: &mut [bool]) -> Outcome<'v> {
        match value.kind() {
            Kind::Object => self.apply_to_object(&node.object, value, evaluated)?,
            Kind::Array => self.apply_to_array(&node.array, value, evaluated)?,
            _ => {}
        }
        for reference in &node.references {
            let target = self.target(reference, value)?;
            if self.budget.steps_left < self.remembers_below && evaluated.is_empty() {
                self.apply_once(target, value)?;
            } else {
                self.apply(target, value, evaluated)?;
            }
        }
        for part in &node.all_of {
            self.apply(part.node, value, evaluated)?;
        }
        self.apply_alternatives(node, value, evaluated)
    }

    #[inline(never)]
    fn apply_once(&mut self, id: NodeId, value: Item<'v>) -> Outcome<'v> {
        if let Some(known) = self.results.get(&(id, value.index())) {
            return known.clone();
        }
        let steps_before = self.budget.steps_left;
        let outcome = self.apply(id, value, &mut []);
        if self.results.len() == RESULTS_MAX {
            self.results.clear();
        }
        if steps_before - self.budget.steps_left >= REMEMBERED_STEPS_MIN {
            self.results.insert((id, value.index()), outcome.clone());
        }
        outcome
    }

    fn apply_alternatives(&mut self, node: &'v Node, value: Item<'v>, evaluated: &mut [bool]) -> Outcome<'v> {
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
        value: Item<'v>,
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
    fn attempt(&mut self, id: NodeId, value: Item<'v>, evaluated: &mut [bool]) -> Outcome<'v, Outcome<'v>> {
        self.count_work(evaluated.len() / BYTES_PER_STEP, value)?;
        let mut copy = evaluated.to_vec();
        let outcome = self.apply(id, value, &mut copy);
        self.depends_on_keys |= outcome.is_err() && matches!(value.kind(), Kind::Object | Kind::Array);
        match outcome {
            Err(failure) if matches!(failure.cause, Cause::Abort(_)) => Err(failure),
            outcome => Ok(outcome.map(|()| evaluated.copy_from_slice(&copy))),
        }
    }

    fn apply_to_object(
        &mut self,
        object: &'v ObjectKeywords,
        value: Item<'v>,
        evaluated: &mut [bool],
    ) -> Outcome<'v> {
        // Order: scalars first, so that a wrong branch of a tagged union fails before it descends.
        for containers in [false, true] {
            self.count_work(value.child_count() / 4, value)?;
            // Every occurrence of a repeated key is checked, because parsers differ in which they keep.
            for (index, (key, member)) in value.members().enumerate() {
                if matches!(member.kind(), Kind::Object | Kind::Array) == containers
                    && self.apply_to_member(object, key, member)?
                {
                    mark(evaluated, index);
                }
            }
        }
        if object.dependent_schemas.is_empty() {
            return Ok(());
        }
        self.collect_names(value)?;
        let present: Vec<_> =
            object.dependent_schemas.iter().filter(|(name, _)| self.has_name(name)).collect();
        present.into_iter().try_for_each(|(_, id)| self.apply(*id, value, evaluated))
    }

    /// A failure under `not`, `if` or `oneOf` can make a payload valid, and must not depend on which value of
    /// a repeated key a parser keeps.
    fn check_keys(&self, value: Item<'v>) -> Outcome<'v> {
        self.count_work(4 * value.child_count(), value)?;
        if value.kind() == Kind::Object
            && value.child_count() > 1
            && value.unique_members().len() < value.child_count()
        {
            return fail(value, "a key is repeated, and parsers differ in which value they keep");
        }
        let mut containers = value.children().filter(|it| matches!(it.kind(), Kind::Object | Kind::Array));
        containers.try_for_each(|child| self.check_keys(child))
    }

    /// Returns whether a subschema applies.
    fn apply_to_member(
        &mut self,
        object: &ObjectKeywords,
        key: Item<'v>,
        member: Item<'v>,
    ) -> Outcome<'v, bool> {
        let name = &*key.string();
        self.count_work(1 + name.len() / 16, member)?;
        if let Some(names) = object.names {
            self.check_name(names, key, member)?;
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

    fn check_name(&mut self, id: NodeId, key: Item<'v>, member: Item<'v>) -> Outcome<'v> {
        match self.apply(id, key, &mut []).map_err(|failure| failure.cause) {
            Ok(()) => Ok(()),
            Err(Cause::Abort(abort)) => Err(aborted(member)(abort)),
            Err(_) => fail(member, "the name does not match propertyNames"),
        }
    }

    fn apply_to_array(
        &mut self,
        array: &ArrayKeywords,
        value: Item<'v>,
        evaluated: &mut [bool],
    ) -> Outcome<'v> {
        for (index, item) in value.children().enumerate() {
            let Some(id) = array.item(index) else { break };
            self.apply(id, item, &mut [])?;
            mark(evaluated, index);
        }
        let Some(contains) = &array.contains else { return Ok(()) };
        let mut count = 0;
        for (index, item) in value.children().enumerate() {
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

    fn target(&mut self, reference: &Reference, value: Item<'v>) -> Outcome<'v, NodeId> {
        let Some(name) = &reference.dynamic_anchor else { return Ok(reference.target) };
        self.count_work(self.scope.len() * (1 + name.len() / BYTES_PER_STEP), value)?;
        let outermost =
            self.scope.iter().find_map(|resource| self.graph.dynamic_anchors[*resource].get(name));
        Ok(outermost.copied().unwrap_or(reference.target))
    }

    fn is_match(&mut self, pattern: PatternId, text: &str, value: Item<'v>) -> Outcome<'v, bool> {
        self.graph.patterns.is_match(pattern, text, self.budget.cancellation).map_err(aborted(value))
    }

    fn count_work(&self, steps: usize, value: Item<'v>) -> Outcome<'v> {
        self.budget.cancellation.spend(steps).map_err(aborted(value))
    }
}

impl Failure<'_> {
    fn is_in_field_of(&self, value: Item<'_>) -> bool {
        self.value.index() != value.index() || matches!(self.cause, Cause::Missing(_))
    }

    fn describe(self, graph: &Graph, payload: Item<'_>) -> PayloadError {
        let mut field = values::payload_path(payload, self.value);
        let reason = match self.cause {
            Cause::Assertion(id, rule) => graph[id].assertions.violation(rule),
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

fn mark(evaluated: &mut [bool], index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}

fn fail<'v, T>(value: Item<'v>, reason: &'static str) -> Outcome<'v, T> {
    Err(Box::new(Failure { value, cause: Cause::Other(reason) }))
}

fn aborted<'v, E: Into<Abort>>(value: Item<'v>) -> impl Fn(E) -> Box<Failure<'v>> {
    move |abort| Box::new(Failure { value, cause: Cause::Abort(abort.into()) })
}

const STEPS_MIN: usize = 10_000;
/// How often, on average, a subschema may be applied to the same value.
const REPEATS_MAX: usize = 4 * REMEMBERED_STEPS_MIN;
const REMEMBERED_STEPS_MIN: usize = 32;
const RESULTS_MAX: usize = 50_000;
const SCANNED_NAMES_MAX: usize = 32;
/// Enough for an object and a reference at every level of the deepest payload.
const NESTING_MAX: usize = 2 * PAYLOAD_DEPTH_MAX + 10;
