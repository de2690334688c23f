//! A schema's regular expressions, with limits on their memory and on the time of a match.

mod dialect;

use std::collections::HashMap;
use std::sync::OnceLock;

use fancy_regex::{Assertion, Expr, Regex, RegexBuilder};

use super::budget::{Abort, Budget};
use super::values::excerpt;

#[derive(Debug, Default)]
pub(super) struct Patterns {
    list: Vec<Pattern>,
    by_text: HashMap<String, PatternId>,
    parsed_bytes: usize,
    /// All are compiled at the first match, so that payloads do not determine which ones fit in memory.
    compiled: OnceLock<Vec<Option<Program>>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PatternId(usize);

#[derive(Debug)]
struct Pattern {
    text: String,
    translated: String,
    /// An estimate of the automaton's states that can be active at once.
    width: usize,
    /// The number of constructs that need backtracking, such as look-arounds.
    backtracking: usize,
}

/// Backtracking is not observable, so a match first gets a low limit, and pays extra for the full one.
#[derive(Debug)]
struct Program {
    quick: Regex,
    full: OnceLock<Option<Regex>>,
    bytes_max: usize,
}

impl Patterns {
    pub(super) fn add(&mut self, text: &str) -> Result<PatternId, String> {
        if let Some(id) = self.by_text.get(text) {
            return Ok(*id);
        }
        // The translation may parse the pattern again for each escape.
        self.parsed_bytes += text.len() * (1 + text.matches('\\').count());
        if self.parsed_bytes > PARSED_BYTES_MAX {
            return Err("the patterns are too long".to_owned());
        }
        let id = PatternId(self.list.len());
        self.list
            .push(Pattern::parse(text).ok_or_else(|| format!("the pattern {} is invalid", excerpt(text)))?);
        self.by_text.insert(text.to_owned(), id);
        Ok(id)
    }

    pub(super) fn text(&self, id: PatternId) -> &str {
        &self.list[id.0].text
    }

    pub(super) fn is_match(&self, id: PatternId, input: &str, budget: &mut Budget) -> Result<bool, Abort> {
        let pattern = &self.list[id.0];
        budget.spend(pattern.steps(input.len()))?;
        let compiled = self.compiled.get_or_init(|| {
            let mut bytes_left = PROGRAMS_BYTES_MAX;
            self.list.iter().map(|pattern| pattern.compile(&mut bytes_left)).collect()
        });
        let abort = |reason| Abort(format!("the pattern {} {reason}", excerpt(&pattern.text)));
        let program = compiled[id.0].as_ref().ok_or_else(|| abort("is too large or not supported"))?;
        if let Ok(is_match) = program.quick.is_match(input) {
            return Ok(is_match);
        }
        budget.spend(BACKTRACKS_MAX / BACKTRACKS_PER_STEP)?;
        let full = program.full.get_or_init(|| pattern.build(program.bytes_max, BACKTRACKS_MAX));
        full.as_ref()
            .and_then(|it| it.is_match(input).ok())
            .ok_or_else(|| abort("exceeded the backtracking limit"))
    }
}

impl Pattern {
    fn parse(text: &str) -> Option<Self> {
        // Other registries accept Java's syntax, which the engine mostly shares.
        let plain = dialect::rewrite(text);
        let translated =
            jsonschema_regex::to_rust_regex(&plain).unwrap_or(plain.as_str().into()).into_owned();
        let expr = Expr::parse_tree(&translated).ok()?.expr;
        Some(Self {
            text: text.to_owned(),
            translated,
            width: width(&expr),
            backtracking: backtracking(&expr)?,
        })
    }

    /// The cost of a match is not observable, so it is charged for a bad case.
    fn steps(&self, length: usize) -> usize {
        let scan = 1 + length.saturating_mul(self.width) / TRANSITIONS_PER_STEP;
        // A look-around may scan the input from every position.
        if self.backtracking == 0 {
            scan
        } else {
            scan.saturating_mul(1 + length / 16).saturating_add(QUICK_BACKTRACKS_MAX / BACKTRACKS_PER_STEP)
        }
    }

    /// The size of a program is not observable either, so it is charged the smallest limit that it fits.
    fn compile(&self, bytes_left: &mut usize) -> Option<Program> {
        PROGRAM_BYTES_LIMITS.into_iter().find_map(|limit| {
            *bytes_left = bytes_left.checked_sub(limit * (1 + 2 * self.backtracking))?;
            Some(Program {
                quick: self.build(limit, QUICK_BACKTRACKS_MAX)?,
                full: OnceLock::new(),
                bytes_max: limit,
            })
        })
    }

    fn build(&self, bytes_max: usize, backtracks_max: usize) -> Option<Regex> {
        let mut builder = RegexBuilder::new(&self.translated);
        builder
            .delegate_size_limit(bytes_max)
            .delegate_dfa_size_limit(2 * bytes_max)
            .backtrack_limit(backtracks_max);
        builder.build().ok()
    }
}

fn width(expr: &Expr) -> usize {
    let sum = |parts: &[Expr]| parts.iter().map(width).fold(0, usize::saturating_add);
    match expr {
        Expr::Concat(parts) => match &parts[..] {
            // As in `^.{1,5000}$`, where the position in the input determines the state.
            [Expr::Assertion(Assertion::StartText), Expr::Repeat { child, .. }, rest @ ..]
                if width(child) == 1 =>
            {
                sum(rest).saturating_add(1)
            }
            _ => sum(parts),
        },
        Expr::Repeat { child, lo, hi: usize::MAX, .. } => width(child).saturating_mul((*lo).max(1)),
        Expr::Repeat { child, hi, .. } => width(child).saturating_mul(*hi),
        _ => expr.children_iter().map(width).fold(0, usize::saturating_add).max(1),
    }
}

/// `None` for the engine's extensions, such as recursion, which neither ECMAScript nor Java has.
fn backtracking(expr: &Expr) -> Option<usize> {
    let nested: usize = expr.children_iter().map(backtracking).sum::<Option<_>>()?;
    match expr {
        Expr::SubroutineCall(_) | Expr::Absent(_) | Expr::BacktrackingControlVerb(_) => None,
        Expr::Empty | Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => Some(0),
        Expr::Assertion(Assertion::StartText | Assertion::EndText) => Some(0),
        Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) | Expr::Repeat { .. } => Some(nested),
        _ => Some(nested + 1),
    }
}

const PARSED_BYTES_MAX: usize = 8 << 20;
const PROGRAM_BYTES_LIMITS: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, 16 << 20];
const PROGRAMS_BYTES_MAX: usize = 64 << 20;
const BACKTRACKS_MAX: usize = 10_000;
const QUICK_BACKTRACKS_MAX: usize = 800;
const BACKTRACKS_PER_STEP: usize = 4;
const TRANSITIONS_PER_STEP: usize = 16;
