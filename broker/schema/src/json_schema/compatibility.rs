//! Whether a reader's schema accepts what a writer's schema does, by the rules of Confluent's registry:
//! keyword by keyword, the reader may only be looser. Some of these rules are lax. The keywords that
//! Confluent does not analyze, and everything below them, are compared *exactly*: a change that is not sure
//! to be safe is incompatible.
//!
//! Schemas may be recursive, so the verdict is a greatest fixed point. Every pair of subschemas counts as
//! compatible until a comparison refutes it, and then the pairs that relied on it are compared again.

mod comparison;
mod keywords;
mod matching;
mod shapes;
mod term;
mod unanalyzed;
mod unevaluated;
mod verdicts;

use std::collections::{HashSet, VecDeque};

use self::comparison::{Comparison, Problem};
use self::term::{Pair, Term};
use self::verdicts::Verdicts;
use super::budget::{Abort, Budget};
use super::graph::Graph;
use super::values::excerpt;
use crate::cancellation::Cancellation;
use crate::compatibility::{Direction, Incompatibility, Policy};

pub(super) fn check(
    reader: &Graph,
    writer: &Graph,
    direction: Direction,
    policy: Policy,
    cancellation: &Cancellation<'_>,
) -> Vec<Incompatibility> {
    let [read, written] = [reader.root, writer.root].map(Term::whole);
    let root = Pair { reader: read, writer: written, is_negated: false, is_exact: false };
    let budget = Budget { steps_left: STEPS_MAX, cancellation };
    let mut checker = Checker { reader, writer, policy, verdicts: Verdicts::new(root), budget };
    checker.solve().and_then(|()| checker.report(root, direction)).unwrap_or_else(|Abort(reason)| {
        let description = format!("The schemas cannot be compared: {reason}");
        vec![Incompatibility { kind: "SCHEMA_TOO_COMPLEX", description }]
    })
}

struct Checker<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    policy: Policy,
    verdicts: Verdicts,
    budget: Budget<'a>,
}

impl Checker<'_> {
    fn solve(&mut self) -> Result<(), Abort> {
        while let Some(pair) = self.verdicts.advance() {
            if !self.compare(pair)?.is_empty() {
                self.verdicts.refute_current();
            }
        }
        Ok(())
    }

    /// Follows the refuted pairs from the root to their causes. Each is reported at its shortest path.
    fn report(&mut self, root: Pair, direction: Direction) -> Result<Vec<Incompatibility>, Abort> {
        let (reader, writer) = direction.labels();
        let (mut found, mut seen) = (Vec::new(), HashSet::from([root]));
        let mut queue = VecDeque::from([(root, "#/".to_owned())]);
        while let Some((pair, parent)) = queue.pop_front() {
            for (segment, problem) in self.compare(pair)? {
                let separator = if parent == "#/" || segment.is_empty() { "" } else { "/" };
                let path = excerpt(&format!("{parent}{separator}{segment}"));
                match problem {
                    Problem::Nested(pair) => queue.extend(seen.insert(pair).then_some((pair, path))),
                    Problem::Change(..) if found.len() == FINDINGS_MAX => return Ok(found),
                    Problem::Change(kind, what) => {
                        let description =
                            format!("At path '{path}', the {reader} schema {what} the {writer} schema");
                        found.push(Incompatibility { kind, description });
                    }
                }
            }
        }
        Ok(found)
    }

    fn compare(&mut self, pair: Pair) -> Result<Vec<(String, Problem)>, Abort> {
        let (reader, writer) =
            if pair.is_negated { (self.writer, self.reader) } else { (self.reader, self.writer) };
        let policy = if pair.is_exact { Policy::Strict } else { self.policy };
        let (verdicts, budget) = (&mut self.verdicts, &mut self.budget);
        let mut comparison =
            Comparison { pair, reader, writer, policy, verdicts, budget, problems: Vec::new() };
        shapes::compare(&mut comparison)?;
        Ok(comparison.problems)
    }
}

const STEPS_MAX: usize = 8_000_000;
const FINDINGS_MAX: usize = 100;
