//! A compiled pattern. It reads characters, not bytes, so a class is one instruction however large it is.

use fancy_regex::Assertion;

use super::classes::ClassId;

#[derive(Debug, Default)]
pub(super) struct Program {
    /// The pattern starts at 0. The bodies of look-arounds and atomic groups follow it.
    pub instructions: Vec<Instruction>,
    /// Each precedes those that are nested in it.
    pub bodies: Vec<Body>,
    pub counters: Vec<Counter>,
    pub registers: usize,
    pub backtracks: bool,
}

/// Unless stated otherwise, an instruction continues with the next.
#[derive(Clone, Copy, Debug)]
pub(super) enum Instruction {
    Match,
    Char(char),
    Class(ClassId),
    /// Only for the automaton.
    Count(u32),
    /// Continues at both, and prefers the first.
    Split(u32, u32),
    Jump(u32),
    Assert(Assertion),
    LookAround {
        body: u32,
        is_negated: bool,
    },
    // The rest is only for backtracking.
    Atomic {
        body: u32,
    },
    /// Stores the position in a register. A group has two, for its start and its end.
    Save(u32),
    /// Ends an iteration. Returns to `start` only if it has advanced from the position in the register.
    Loop {
        start: u32,
        register: u32,
    },
    /// Jumps unless the group has matched.
    IfMatched {
        group: u32,
        otherwise: u32,
    },
    Backreference {
        group: u32,
        ignores_case: bool,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Body {
    pub start: u32,
    pub direction: Direction,
}

/// A repeated class, as in `[a-z]{2,4096}`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counter {
    pub class: ClassId,
    pub min: usize,
    pub max: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

impl Program {
    pub(super) fn memory_bytes(&self) -> usize {
        self.instructions.capacity() * size_of::<Instruction>()
            + self.bodies.capacity() * size_of::<Body>()
            + self.counters.capacity() * size_of::<Counter>()
    }

    /// Whether a match can only start at the start of the input.
    pub(super) fn is_anchored(&self) -> bool {
        matches!(self.instructions[0], Instruction::Assert(Assertion::StartText))
    }
}

impl Direction {
    /// Returns the next character and the position behind it.
    #[inline]
    pub(super) fn read(self, input: &str, at: usize) -> Option<(char, usize)> {
        match self {
            Self::Forward => input[at..].chars().next().map(|it| (it, at + it.len_utf8())),
            Self::Backward => input[..at].chars().next_back().map(|it| (it, at - it.len_utf8())),
        }
    }
}

pub(super) fn holds(assertion: Assertion, input: &str, at: usize) -> bool {
    let (before, after) = input.split_at(at);
    let is_word = |it: Option<char>| it.is_some_and(regex_syntax::is_word_character);
    let words = || (is_word(before.chars().next_back()), is_word(after.chars().next()));
    let is_break = |it: char, crlf: bool| it == '\n' || crlf && it == '\r';
    let splits_break = |crlf: bool| crlf && before.ends_with('\r') && after.starts_with('\n');
    match assertion {
        Assertion::StartText => before.is_empty(),
        Assertion::EndText => after.is_empty(),
        Assertion::EndTextIgnoreTrailingNewlines { crlf } => {
            after.is_empty() || after == "\n" || crlf && matches!(after, "\r" | "\r\n")
        }
        Assertion::StartLine { crlf } | Assertion::StartLineOniguruma { crlf } => {
            before.chars().next_back().is_none_or(|it| is_break(it, crlf)) && !splits_break(crlf)
        }
        Assertion::EndLine { crlf } => {
            after.chars().next().is_none_or(|it| is_break(it, crlf)) && !splits_break(crlf)
        }
        Assertion::LeftWordBoundary => words() == (false, true),
        Assertion::RightWordBoundary => words() == (true, false),
        Assertion::LeftWordHalfBoundary => !words().0,
        Assertion::RightWordHalfBoundary => !words().1,
        Assertion::WordBoundary => words().0 != words().1,
        Assertion::NotWordBoundary => words().0 == words().1,
    }
}
