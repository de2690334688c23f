//! Compiles the syntax tree of a pattern. The parser limits its depth, and so the recursion.

use std::collections::HashMap;
use std::ptr;

use fancy_regex::{Assertion, Expr, LookAround};

use super::classes::{Classes, Refusal};
use super::program::{Body, Counter, Direction, Instruction, Program};
use crate::cancellation::Cancellation;

/// `total` counts the instructions of all patterns of a schema.
pub(super) fn compile(
    expr: &Expr,
    instructions_max: usize,
    classes: &mut Classes,
    total: &mut usize,
    cancellation: &Cancellation<'_>,
) -> Result<Program, Refusal> {
    let mut groups = HashMap::new();
    let backtracks = survey(expr, &mut groups);
    let program = Program { backtracks, registers: 2 * (groups.len() + 1), ..Program::default() };
    let (bodies, body_ids, direction) = (Vec::new(), HashMap::new(), Direction::Forward);
    let mut compiler = Compiler {
        program,
        instructions_max,
        cancellation,
        classes,
        total,
        groups,
        bodies,
        body_ids,
        direction,
        counted: 0,
    };
    compiler.expr(expr)?;
    compiler.push(Instruction::Match)?;
    while let Some(&(body, direction)) = compiler.bodies.get(compiler.program.bodies.len()) {
        compiler.program.bodies.push(Body { start: compiler.next(), direction });
        compiler.direction = direction;
        compiler.expr(body)?;
        compiler.push(Instruction::Match)?;
    }
    compiler.program.instructions.shrink_to_fit();
    Ok(compiler.program)
}

/// Numbers the groups, and returns whether the pattern needs backtracking.
fn survey(expr: &Expr, groups: &mut HashMap<*const Expr, u32>) -> bool {
    if let Expr::Group(_) = expr {
        groups.insert(expr, groups.len() as u32 + 1);
    }
    let is_irregular = matches!(expr, Expr::Backref { .. } | Expr::AtomicGroup(_) | Expr::Conditional { .. });
    expr.children_iter().fold(is_irregular, |any, child| survey(child, groups) | any)
}

struct Compiler<'a> {
    program: Program,
    instructions_max: usize,
    cancellation: &'a Cancellation<'a>,
    classes: &'a mut Classes,
    total: &'a mut usize,
    groups: HashMap<*const Expr, u32>,
    /// They are compiled after the pattern, and once however often they are repeated.
    bodies: Vec<(&'a Expr, Direction)>,
    body_ids: HashMap<*const Expr, u32>,
    direction: Direction,
    /// The sum of the counters' minimums, which is how many positions a match may have to remember.
    counted: usize,
}

type Outcome<T = ()> = Result<T, Refusal>;

impl<'a> Compiler<'a> {
    fn expr(&mut self, expr: &'a Expr) -> Outcome {
        // Also counts what emits nothing, which may be repeated billions of times.
        self.count_one()?;
        match expr {
            Expr::Empty | Expr::KeepOut => Ok(()),
            Expr::Assertion(assertion) => self.push(Instruction::Assert(*assertion)),
            Expr::ContinueFromPreviousMatchEnd => self.push(Instruction::Assert(Assertion::StartText)),
            Expr::Literal { val, casei } => self.literal(val, *casei),
            Expr::Any { .. } | Expr::Delegate { .. } => {
                self.class(&class_text(expr).ok_or(Refusal::Invalid)?)
            }
            Expr::GeneralNewline { .. } => self.line_break(),
            Expr::Concat(parts) if self.direction == Direction::Forward => {
                parts.iter().try_for_each(|it| self.expr(it))
            }
            Expr::Concat(parts) => parts.iter().rev().try_for_each(|it| self.expr(it)),
            Expr::Alt(branches) => self.alternatives(branches),
            Expr::Group(inner) if !self.program.backtracks => self.expr(inner),
            Expr::Group(inner) => {
                let start = 2 * self.groups[&ptr::from_ref(expr)];
                let is_backward = u32::from(self.direction == Direction::Backward);
                self.push(Instruction::Save(start + is_backward))?;
                self.expr(inner)?;
                self.push(Instruction::Save(start + 1 - is_backward))
            }
            Expr::Repeat { child, lo, hi, greedy } if lo <= hi => self.repeat(child, *lo, *hi, *greedy),
            Expr::LookAround(body, kind) => self.look_around(body, *kind),
            Expr::AtomicGroup(body) => {
                let body = self.body(body, self.direction)?;
                self.push(Instruction::Atomic { body })
            }
            Expr::Backref { group, casei } if (1..=self.groups.len()).contains(group) => {
                self.push(Instruction::Backreference { group: *group as u32, ignores_case: *casei })
            }
            Expr::Conditional { condition, true_branch, false_branch } => {
                self.conditional(condition, true_branch, false_branch)
            }
            // The parser's extensions, such as recursion, which neither ECMAScript nor Java has.
            _ => Err(Refusal::Invalid),
        }
    }

    fn literal(&mut self, text: &str, ignores_case: bool) -> Outcome {
        let mut chars: Vec<char> = text.chars().collect();
        if self.direction == Direction::Backward {
            chars.reverse();
        }
        chars.into_iter().try_for_each(|char| match ignores_case {
            true => self.class(&char_text(char, true)),
            false => self.push(Instruction::Char(char)),
        })
    }

    fn class(&mut self, text: &str) -> Outcome {
        *self.total += text.len() / 64;
        let class = self.classes.add(text, self.cancellation)?;
        self.push(Instruction::Class(class))
    }

    /// Java's `\R`.
    fn line_break(&mut self) -> Outcome {
        let start = self.next();
        self.push(Instruction::Split(start + 1, start + 4))?;
        self.literal("\r\n", false)?;
        self.push(Instruction::Jump(start + 5))?;
        self.class(r"[\n-\r\x{85}\x{2028}\x{2029}]")
    }

    fn alternatives(&mut self, branches: &'a [Expr]) -> Outcome {
        let Some((last, others)) = branches.split_last() else { return Ok(()) };
        let mut exits = Vec::new();
        for branch in others {
            let split = self.reserve()?;
            self.expr(branch)?;
            exits.push(self.reserve()?);
            self.patch(split, Instruction::Split(split + 1, self.next()));
        }
        self.expr(last)?;
        exits.into_iter().for_each(|exit| self.patch(exit, Instruction::Jump(self.next())));
        Ok(())
    }

    /// The translation writes these, because in ECMAScript a reference to an unmatched group always matches.
    fn conditional(&mut self, condition: &Expr, then: &'a Expr, otherwise: &'a Expr) -> Outcome {
        let group = match *condition {
            Expr::BackrefExistsCondition { group, .. } if (1..=self.groups.len()).contains(&group) => {
                group as u32
            }
            _ => return Err(Refusal::Invalid),
        };
        let test = self.reserve()?;
        self.expr(then)?;
        let exit = self.reserve()?;
        self.patch(test, Instruction::IfMatched { group, otherwise: self.next() });
        self.expr(otherwise)?;
        self.patch(exit, Instruction::Jump(self.next()));
        Ok(())
    }

    fn repeat(&mut self, child: &'a Expr, min: usize, max: usize, is_greedy: bool) -> Outcome {
        let is_unbounded = max == usize::MAX;
        if !self.program.backtracks
            && (if is_unbounded { min } else { max }) > WRITTEN_OUT_MAX
            && let Some(text) = class_text(child)
        {
            return self.counter(&text, min, max);
        }
        // The loop serves as the last required repetition, or nested loops would double at each level.
        let enters_loop = is_unbounded && min > 0;
        (usize::from(enters_loop)..min).try_for_each(|_| self.expr(child))?;
        if enters_loop {
            self.push(Instruction::Jump(self.next() + 2))?;
        }
        let mut splits = Vec::new();
        if is_unbounded {
            splits.push(self.reserve()?);
            self.iteration(child, splits[0])?;
        } else {
            for _ in min..max {
                splits.push(self.reserve()?);
                self.expr(child)?;
            }
        }
        for split in splits {
            let (first, second) = if is_greedy { (split + 1, self.next()) } else { (self.next(), split + 1) };
            self.patch(split, Instruction::Split(first, second));
        }
        Ok(())
    }

    fn iteration(&mut self, child: &'a Expr, start: u32) -> Outcome {
        if !self.program.backtracks {
            return self.expr(child).and_then(|()| self.push(Instruction::Jump(start)));
        }
        let register = self.program.registers as u32;
        self.program.registers += 1;
        self.push(Instruction::Save(register))?;
        self.expr(child)?;
        self.push(Instruction::Loop { start, register })
    }

    fn counter(&mut self, class: &str, min: usize, max: usize) -> Outcome {
        *self.total += class.len() / 8;
        self.counted = self.counted.saturating_add(min);
        if self.counted > COUNTED_MAX {
            return Err(Refusal::TooLarge);
        }
        self.program.counters.push(Counter { class: self.classes.add(class, self.cancellation)?, min, max });
        self.push(Instruction::Count(self.program.counters.len() as u32 - 1))
    }

    /// The automaton finds all positions where a body matches in one pass, towards those positions.
    fn look_around(&mut self, body: &'a Expr, kind: LookAround) -> Outcome {
        let is_ahead = matches!(kind, LookAround::LookAhead | LookAround::LookAheadNeg);
        let direction =
            if is_ahead == self.program.backtracks { Direction::Forward } else { Direction::Backward };
        let is_negated = matches!(kind, LookAround::LookAheadNeg | LookAround::LookBehindNeg);
        let body = self.body(body, direction)?;
        self.push(Instruction::LookAround { body, is_negated })
    }

    fn body(&mut self, body: &'a Expr, direction: Direction) -> Outcome<u32> {
        let id = *self.body_ids.entry(body).or_insert_with(|| {
            self.bodies.push((body, direction));
            self.bodies.len() as u32 - 1
        });
        if self.bodies.len() > BODIES_MAX { Err(Refusal::TooLarge) } else { Ok(id) }
    }

    fn reserve(&mut self) -> Outcome<u32> {
        self.push(Instruction::Match).map(|()| self.next() - 1)
    }

    fn patch(&mut self, at: u32, instruction: Instruction) {
        self.program.instructions[at as usize] = instruction;
    }

    fn push(&mut self, instruction: Instruction) -> Outcome {
        self.program.instructions.push(instruction);
        if self.program.instructions.len() > self.instructions_max {
            Err(Refusal::TooLarge)
        } else {
            self.count_one()
        }
    }

    fn count_one(&mut self) -> Outcome {
        *self.total += 1;
        if *self.total > TOTAL_MAX { Err(Refusal::TooLarge) } else { Ok(()) }
    }

    fn next(&self) -> u32 {
        self.program.instructions.len() as u32
    }
}

/// If the expression always matches one character, as `(.|\n)` does, returns it for [`Classes::add`].
fn class_text(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Any { newline: true, .. } => Some(r"[\x00-\x{10FFFF}]".to_owned()),
        Expr::Any { crlf, .. } => Some(if *crlf { r"[^\r\n]" } else { r"[^\n]" }.to_owned()),
        Expr::Delegate { inner, casei } => Some(if *casei { format!("(?i:{inner})") } else { inner.clone() }),
        Expr::Literal { val, casei } => Some(char_text(val.parse().ok()?, *casei)),
        Expr::Group(inner) => class_text(inner),
        Expr::Alt(branches) if branches.len() <= MERGED_BRANCHES_MAX => {
            let member = |it| class_text(it).filter(|text| !text.starts_with('('));
            Some(format!("[{}]", branches.iter().map(member).collect::<Option<String>>()?))
        }
        _ => None,
    }
}

fn char_text(char: char, ignores_case: bool) -> String {
    let escape = format!("\\x{{{:x}}}", u32::from(char));
    if ignores_case { format!("(?i:{escape})") } else { escape }
}

/// A longer repetition of a class gets a counter.
const WRITTEN_OUT_MAX: usize = 4;
const MERGED_BRANCHES_MAX: usize = 64;
const BODIES_MAX: usize = 256;
const COUNTED_MAX: usize = 1 << 20;
/// The instructions and the expressions of all patterns of a schema.
const TOTAL_MAX: usize = 2 << 20;
