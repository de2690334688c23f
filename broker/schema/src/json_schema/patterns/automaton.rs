//! Matches a pattern in time proportional to the lengths of the input and of the program, by following all
//! alternatives at once. Each look-around takes one more pass, which marks the positions where it holds.

use std::collections::VecDeque;
use std::mem::swap;

use super::classes::Classes;
use super::program::{Body, Counter, Direction, Instruction, Program, holds};
use crate::cancellation::Cancellation;
use crate::json_schema::budget::Abort;

pub(super) fn is_match(
    program: &Program,
    classes: &Classes,
    input: &str,
    cancellation: &Cancellation<'_>,
) -> Result<bool, Abort> {
    let words = input.len() / 64 + 1;
    if program.bodies.len() * words > MARK_WORDS_MAX {
        return Err(Abort("the string is too long for so many look-arounds".to_owned()));
    }
    cancellation.spend(program.instructions.len() / 8 + program.counters.len())?;
    let mut automaton = Automaton {
        program,
        classes,
        input,
        marks: vec![0; program.bodies.len() * words],
        visited: vec![0; program.instructions.len()],
        entries: vec![VecDeque::new(); program.counters.len()],
        pending: Vec::new(),
        threads: Vec::new(),
        round: 0,
    };
    for (index, body) in program.bodies.iter().enumerate().rev() {
        automaton.run(*body, Some(index * words), cancellation)?;
    }
    automaton.run(Body { start: 0, direction: Direction::Forward }, None, cancellation)
}

struct Automaton<'a> {
    program: &'a Program,
    classes: &'a Classes,
    input: &'a str,
    /// For each look-around, a bit for each position.
    marks: Vec<u64>,
    /// For each instruction, the last round that reached it.
    visited: Vec<usize>,
    /// For each counter, the rounds in which its current threads entered it, oldest first.
    entries: Vec<VecDeque<usize>>,
    /// The instructions that this round has yet to follow.
    pending: Vec<u32>,
    /// The instructions that wait for the next character.
    threads: Vec<u32>,
    /// Increases with each character.
    round: usize,
}

impl Automaton<'_> {
    /// Marks where the matches of a body end, from the word `marks` on. Without that, stops at the first.
    fn run(
        &mut self,
        body: Body,
        marks: Option<usize>,
        cancellation: &Cancellation<'_>,
    ) -> Result<bool, Abort> {
        let is_anchored = marks.is_none() && self.program.is_anchored();
        let mut at = if body.direction == Direction::Forward { 0 } else { self.input.len() };
        let mut reading = Vec::new();
        self.threads.clear();
        self.round += 1;
        loop {
            if at == 0 || !is_anchored {
                self.pending.push(body.start);
            }
            let (has_matched, steps) = self.follow(at);
            cancellation.spend(1 + (steps + self.threads.len()) / 2)?;
            match marks {
                Some(first) => self.marks[first + at / 64] |= u64::from(has_matched) << (at % 64),
                None if has_matched || is_anchored && self.threads.is_empty() => return Ok(has_matched),
                None => {}
            }
            let Some((char, next)) = body.direction.read(self.input, at) else { return Ok(false) };
            swap(&mut reading, &mut self.threads);
            (at, self.round) = (next, self.round + 1);
            reading.drain(..).for_each(|thread| self.read(thread, char));
        }
    }

    /// Follows the pending instructions up to those that read. Returns whether one was the end of the
    /// pattern, and their number.
    #[inline]
    fn follow(&mut self, at: usize) -> (bool, usize) {
        let (mut has_matched, mut steps) = (false, 0);
        while let Some(index) = self.pending.pop() {
            if std::mem::replace(&mut self.visited[index as usize], self.round) == self.round {
                continue;
            }
            steps += 1;
            match self.program.instructions[index as usize] {
                Instruction::Match => has_matched = true,
                Instruction::Char(_) | Instruction::Class(_) => self.threads.push(index),
                Instruction::Count(counter) => self.enter(index, counter as usize),
                Instruction::Split(first, second) => self.pending.extend([first, second]),
                Instruction::Jump(target) => self.pending.push(target),
                Instruction::Assert(it) => {
                    self.pending.extend(holds(it, self.input, at).then_some(index + 1))
                }
                Instruction::LookAround { body, is_negated } => {
                    let word = self.marks[body as usize * (self.input.len() / 64 + 1) + at / 64];
                    self.pending.extend(((word >> (at % 64) & 1 == 1) != is_negated).then_some(index + 1));
                }
                other => unreachable!("{other:?} needs backtracking"),
            }
        }
        (has_matched, steps)
    }

    fn enter(&mut self, index: u32, counter: usize) {
        if self.entries[counter].is_empty() {
            self.threads.push(index);
        }
        self.entries[counter].push_back(self.round);
        if self.program.counters[counter].min == 0 {
            self.pending.push(index + 1);
        }
    }

    #[inline]
    fn read(&mut self, index: u32, char: char) {
        let advances = match self.program.instructions[index as usize] {
            Instruction::Char(expected) => char == expected,
            Instruction::Class(class) => self.classes.contains(class, char),
            Instruction::Count(counter) => self.count(index, counter as usize, char),
            other => unreachable!("{other:?} reads nothing"),
        };
        self.pending.extend(advances.then_some(index + 1));
    }

    /// Advances all threads of a counter at once. Returns whether one may leave it.
    fn count(&mut self, index: u32, counter: usize, char: char) -> bool {
        let Counter { class, min, max } = self.program.counters[counter];
        let (entries, round) = (&mut self.entries[counter], self.round);
        if !self.classes.contains(class, char) {
            entries.clear();
        }
        // Of the threads that have reached the minimum, the youngest can do all that the others can.
        while entries.front().is_some_and(|it| round - it > max)
            || entries.get(1).is_some_and(|it| round - it >= min)
        {
            entries.pop_front();
        }
        self.threads.extend(entries.front().map(|_| index));
        entries.front().is_some_and(|it| round - it >= min)
    }
}

const MARK_WORDS_MAX: usize = 2 << 20;
