//! Maximum bipartite matching between the operands of two combinations.

use std::collections::{HashMap, VecDeque};

use super::term::{Operand, Term};
use crate::json_schema::budget::Abort;

/// Finds a row that is left without a column of its own that it `fits`, if no matching covers all rows.
pub(super) fn find_unmatched(
    rows: &[Operand],
    columns: &[Operand],
    mut fits: impl FnMut(Term, Term) -> Result<bool, Abort>,
) -> Result<Option<usize>, Abort> {
    let mut fits = |row: usize, column: usize| fits(rows[row].0, columns[column].0);
    let mut matching = Matching { row_of: vec![None; columns.len()], column_of: vec![None; rows.len()] };
    // Most branches keep their text or their position, which spares comparing each with each.
    let by_text: HashMap<_, _> =
        columns.iter().zip(0..).filter_map(|(it, index)| Some((it.1?, index))).collect();
    let same_text = rows.iter().zip(0..).filter_map(|(it, row)| Some((row, *by_text.get(&it.1?)?)));
    for (row, column) in same_text.chain((0..rows.len()).zip(0..columns.len())) {
        if matching.column_of[row].is_none() && matching.row_of[column].is_none() && fits(row, column)? {
            matching.assign(row, column);
        }
    }
    for row in 0..rows.len() {
        if matching.column_of[row].is_none() && !matching.augment(row, &mut fits)? {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

struct Matching {
    row_of: Vec<Option<usize>>,
    column_of: Vec<Option<usize>>,
}

impl Matching {
    /// Returns the row's previous column.
    fn assign(&mut self, row: usize, column: usize) -> Option<usize> {
        self.row_of[column] = Some(row);
        self.column_of[row].replace(column)
    }

    /// Searches breadth first for an alternating path from `start` to a free column, and flips it.
    fn augment(
        &mut self,
        start: usize,
        fits: &mut impl FnMut(usize, usize) -> Result<bool, Abort>,
    ) -> Result<bool, Abort> {
        let mut reached_from = vec![None; self.row_of.len()];
        let (mut queue, mut free) = (VecDeque::from([start]), None);
        while free.is_none() {
            let Some(row) = queue.pop_front() else { return Ok(false) };
            // The whole row is queried, so that its verdicts settle in one round.
            for (column, from) in reached_from.iter_mut().enumerate() {
                if fits(row, column)? && from.is_none() {
                    *from = Some(row);
                    match self.row_of[column] {
                        Some(owner) => queue.push_back(owner),
                        None => free = free.or(Some(column)),
                    }
                }
            }
        }
        while let Some(column) = free {
            free = reached_from[column].and_then(|row| self.assign(row, column));
        }
        Ok(true)
    }
}
