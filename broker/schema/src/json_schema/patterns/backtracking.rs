//! Matches a pattern with backreferences or atomic groups by trying one alternative after another. That can
//! take exponential time, so it has a limit.

use super::classes::Classes;
use super::program::{Body, Direction, Instruction, Program, holds};
use crate::cancellation::Cancellation;
use crate::json_schema::budget::Abort;

pub(super) fn is_match(
    program: &Program,
    classes: &Classes,
    input: &str,
    cancellation: &Cancellation<'_>,
) -> Result<bool, Abort> {
    cancellation.spend(program.registers / 8)?;
    let (registers, stack) = (vec![UNSET; program.registers], Vec::new());
    let steps_left = STEPS_MIN + STEPS_PER_BYTE * input.len();
    let mut search = Search { program, classes, input, cancellation, registers, stack, steps_left };
    let starts = (0..=input.len()).filter(|at| input.is_char_boundary(*at));
    for start in starts.take(if program.is_anchored() { 1 } else { usize::MAX }) {
        if search.run(Body { start: 0, direction: Direction::Forward }, start)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

struct Search<'a> {
    program: &'a Program,
    classes: &'a Classes,
    input: &'a str,
    cancellation: &'a Cancellation<'a>,
    registers: Vec<usize>,
    stack: Vec<Undo>,
    steps_left: usize,
}

enum Undo {
    /// An instruction and a position that are still to be tried.
    Alternative(u32, usize),
    /// A register and its previous value.
    Register(u32, usize),
}

impl<'a> Search<'a> {
    /// Returns where the preferred match ends. Its alternatives are forgotten.
    fn run(&mut self, body: Body, start: usize) -> Result<Option<usize>, Abort> {
        let base = self.stack.len();
        self.stack.push(Undo::Alternative(body.start, start));
        while self.stack.len() > base {
            let mut state = match self.stack.pop().expect("the stack is not empty") {
                Undo::Alternative(index, at) => Some((index, at)),
                Undo::Register(register, value) => {
                    self.registers[register as usize] = value;
                    None
                }
            };
            while let Some((index, at)) = state {
                if let Instruction::Match = self.program.instructions[index as usize] {
                    self.spend((self.stack.len() - base) / 8)?;
                    self.stack.extract_if(base.., |it| matches!(it, Undo::Alternative(..))).for_each(drop);
                    return Ok(Some(at));
                }
                self.spend(1)?;
                state = self.step(index, at, body.direction)?;
            }
        }
        Ok(None)
    }

    /// Returns the next instruction and position, or `None` if this alternative fails.
    fn step(&mut self, index: u32, at: usize, direction: Direction) -> Result<Option<(u32, usize)>, Abort> {
        let (input, bodies) = (self.input, &self.program.bodies);
        let read = |accepts: &dyn Fn(char) -> bool| direction.read(input, at).filter(|it| accepts(it.0));
        let next = match self.program.instructions[index as usize] {
            Instruction::Char(expected) => read(&|it| it == expected).map(|it| it.1),
            Instruction::Class(class) => read(&|it| self.classes.contains(class, it)).map(|it| it.1),
            Instruction::Split(first, second) => {
                self.stack.push(Undo::Alternative(second, at));
                return Ok(Some((first, at)));
            }
            Instruction::Jump(target) => return Ok(Some((target, at))),
            Instruction::Loop { start, register } if self.registers[register as usize] != at => {
                return Ok(Some((start, at)));
            }
            Instruction::IfMatched { group, otherwise } if self.group(group as usize).is_none() => {
                return Ok(Some((otherwise, at)));
            }
            Instruction::Loop { .. } | Instruction::IfMatched { .. } => Some(at),
            Instruction::Assert(it) => holds(it, input, at).then_some(at),
            Instruction::LookAround { body, is_negated } => {
                (self.run(bodies[body as usize], at)?.is_some() != is_negated).then_some(at)
            }
            Instruction::Atomic { body } => self.run(bodies[body as usize], at)?,
            Instruction::Save(register) => {
                let previous = std::mem::replace(&mut self.registers[register as usize], at);
                self.stack.push(Undo::Register(register, previous));
                Some(at)
            }
            Instruction::Backreference { group, ignores_case } => {
                self.repeat_group(group as usize, ignores_case, at, direction)?
            }
            other => unreachable!("{other:?} is not a step"),
        };
        Ok(next.map(|at| (index + 1, at)))
    }

    fn group(&self, group: usize) -> Option<&'a str> {
        self.input.get(self.registers[2 * group]..self.registers[2 * group + 1])
    }

    fn repeat_group(
        &mut self,
        group: usize,
        ignores_case: bool,
        mut at: usize,
        direction: Direction,
    ) -> Result<Option<usize>, Abort> {
        let Some(text) = self.group(group) else {
            return Ok(None);
        };
        let mut within = if direction == Direction::Forward { 0 } else { text.len() };
        while let Some((expected, after)) = direction.read(text, within) {
            self.spend(1)?;
            let is_same =
                |it: char| it == expected || ignores_case && it.to_lowercase().eq(expected.to_lowercase());
            let Some((_, next)) = direction.read(self.input, at).filter(|it| is_same(it.0)) else {
                return Ok(None);
            };
            (within, at) = (after, next);
        }
        Ok(Some(at))
    }

    fn spend(&mut self, steps: usize) -> Result<(), Abort> {
        let left = self.steps_left.checked_sub(steps).filter(|_| self.stack.len() < STACK_MAX);
        self.steps_left = left.ok_or_else(|| Abort("the backtracking limit was exceeded".to_owned()))?;
        Ok(self.cancellation.spend(steps)?)
    }
}

const UNSET: usize = usize::MAX;
const STEPS_MIN: usize = 1_000_000;
/// Enough to scan a string of 10 KB from each of its positions.
const STEPS_PER_BYTE: usize = 50_000;
const STACK_MAX: usize = 1 << 20;
