//! The character classes of a schema's patterns. Each is stored once.

use std::collections::HashMap;

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{self, HirKind};

use crate::cancellation::Cancellation;

/// Why a class or a pattern is not compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("is invalid")]
    Invalid,
    #[error("is too large once its repetitions are written out, alone or with the schema's other patterns")]
    TooLarge,
    #[error("was not compiled, because the work was cancelled")]
    Cancelled,
}

#[derive(Debug, Default)]
pub(super) struct Classes {
    list: Vec<Class>,
    by_text: HashMap<String, ClassId>,
    /// A measure of the time that parsing has taken.
    cost: usize,
    memory_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ClassId(u32);

#[derive(Debug)]
struct Class {
    ascii: u128,
    /// Ascending and inclusive.
    ranges: Box<[(char, char)]>,
}

impl Classes {
    /// `text` is in the syntax of the `regex` crate, and matches one character.
    pub(super) fn add(&mut self, text: &str, cancellation: &Cancellation<'_>) -> Result<ClassId, Refusal> {
        if let Some(id) = self.by_text.get(text) {
            return Ok(*id);
        }
        cancellation.check().map_err(|_| Refusal::Cancelled)?;
        self.cost += cost(text);
        if self.cost > COST_MAX {
            return Err(Refusal::TooLarge);
        }
        let ranges = parse(text).ok_or(Refusal::Invalid)?;
        let ascii_chars =
            ranges.iter().flat_map(|(first, last)| u32::from(*first)..=u32::from(*last).min(127));
        let ascii = ascii_chars.fold(0, |bits, it| bits | 1 << it);
        self.memory_bytes += 256 + text.len() + size_of_val(&*ranges);
        let id = ClassId(self.list.len() as u32);
        self.list.push(Class { ascii, ranges });
        self.by_text.insert(text.to_owned(), id);
        Ok(id)
    }

    #[inline]
    pub(super) fn contains(&self, id: ClassId, char: char) -> bool {
        let Class { ascii, ranges } = &self.list[id.0 as usize];
        if char.is_ascii() {
            return ascii >> u32::from(char) & 1 == 1;
        }
        ranges.get(ranges.partition_point(|it| it.1 < char)).is_some_and(|it| it.0 <= char)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

fn parse(text: &str) -> Option<Box<[(char, char)]>> {
    ranges(ParserBuilder::new().build().parse(text).ok()?.kind()).map(Into::into)
}

fn ranges(kind: &HirKind) -> Option<Vec<(char, char)>> {
    match kind {
        HirKind::Class(hir::Class::Unicode(class)) => {
            Some(class.iter().map(|it| (it.start(), it.end())).collect())
        }
        // The parser's form of a class without members.
        HirKind::Class(class) if class.is_empty() => Some(Vec::new()),
        HirKind::Literal(bytes) => str::from_utf8(&bytes.0).ok()?.parse().ok().map(|it| vec![(it, it)]),
        _ => None,
    }
}

/// A property has hundreds of ranges. To ignore case, the parser visits each member of each nested class.
fn cost(text: &str) -> usize {
    let properties = text.matches(r"\p").count() + text.matches(r"\P").count();
    let may_be_wide = text.contains('[') && (!text.is_ascii() || text.contains('\\') || text.contains("[:"));
    let is_folding_slow =
        text.contains("(?i") && (may_be_wide || properties > 0 || text.matches('[').count() > 2);
    let folded = if is_folding_slow { properties + text.matches('[').count() } else { 0 };
    1 + text.len() / 16 + 4 * properties + 128 * folded
}

const COST_MAX: usize = 1 << 16;
