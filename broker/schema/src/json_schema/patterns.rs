//! A schema's regular expressions.
//!
//! Libraries parse the syntax, but do not match. Their matches cannot be cancelled, take exponential time
//! with look-arounds, and need megabytes for an everyday pattern such as `\p{L}{1,200}`. Here a `compiler`
//! makes a small `program`, which the `automaton` runs in linear time. Only backreferences and atomic groups
//! need `backtracking`.

mod automaton;
mod backtracking;
mod classes;
mod compiler;
mod dialect;
mod program;

use std::collections::HashMap;

use fancy_regex::Expr;

use self::classes::{Classes, Refusal};
use self::program::Program;
use super::budget::Abort;
use super::values::excerpt;
use crate::cancellation::Cancellation;
use crate::source::Origin;

#[derive(Debug, Default)]
pub(super) struct Patterns {
    list: Vec<Pattern>,
    by_text: HashMap<String, PatternId>,
    classes: Classes,
    parsed_bytes: usize,
    /// Including those of the patterns that were refused, which took as long to compile.
    instructions: usize,
    /// Without the classes.
    memory_bytes: usize,
    is_stored: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PatternId(usize);

#[derive(Debug)]
struct Pattern {
    text: String,
    program: Program,
}

impl Patterns {
    pub(super) fn new(origin: Origin) -> Self {
        Self { is_stored: origin == Origin::Stored, ..Self::default() }
    }

    pub(super) fn add(&mut self, text: &str, cancellation: &Cancellation<'_>) -> Result<PatternId, String> {
        if let Some(id) = self.by_text.get(text) {
            return Ok(*id);
        }
        // The translation may parse the pattern again for each escape.
        self.parsed_bytes += text.len() * (1 + text.matches('\\').count());
        if self.parsed_bytes > PARSED_BYTES_MAX {
            return Err("the patterns are too long".to_owned());
        }
        let program =
            self.compile(text, cancellation).map_err(|why| format!("the pattern {} {why}", excerpt(text)))?;
        self.memory_bytes += 4 * size_of::<Pattern>() + 256 + 2 * text.len() + program.memory_bytes();
        let id = PatternId(self.list.len());
        self.list.push(Pattern { text: text.to_owned(), program });
        self.by_text.insert(text.to_owned(), id);
        Ok(id)
    }

    pub(super) fn text(&self, id: PatternId) -> &str {
        &self.list[id.0].text
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes + self.classes.memory_bytes()
    }

    pub(super) fn is_match(
        &self,
        id: PatternId,
        input: &str,
        cancellation: &Cancellation<'_>,
    ) -> Result<bool, Abort> {
        let Pattern { text, program } = &self.list[id.0];
        let is_match = if program.backtracks { backtracking::is_match } else { automaton::is_match };
        is_match(program, &self.classes, input, cancellation)
            .map_err(|Abort(why)| Abort(format!("the pattern {}: {why}", excerpt(text))))
    }

    fn compile(&mut self, text: &str, cancellation: &Cancellation<'_>) -> Result<Program, Refusal> {
        // Other registries accept Java's syntax, which the parser mostly shares.
        let expr = Expr::parse_tree(&dialect::translate(text)).map_err(|_| Refusal::Invalid)?.expr;
        let limit = if self.is_stored { STORED_INSTRUCTIONS_MAX } else { INSTRUCTIONS_MAX };
        compiler::compile(&expr, limit, &mut self.classes, &mut self.instructions, cancellation)
    }
}

const PARSED_BYTES_MAX: usize = 8 << 20;
/// Of one pattern. Earlier versions accepted larger ones.
const INSTRUCTIONS_MAX: usize = 100_000;
const STORED_INSTRUCTIONS_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests;
