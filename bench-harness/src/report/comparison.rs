//! The parts of a table that sets targets side by side.

use super::table::{Column, Row};
use crate::figure::{Figure, NO_RATIO, ROUNDS_MIN};

/// The columns of a comparison table: one per target, then one per ratio.
pub(super) fn side_by_side(targets: &[&String]) -> Vec<Column> {
    let mut columns = vec![Column::text("figure"), Column::text("unit")];
    columns.extend(targets.iter().map(|target| Column::number((*target).clone(), "")));
    columns.extend(targets.iter().skip(1).map(|target| Column::number(format!("{target} / baseline"), "")));
    columns
}

/// Builds one metric's row, or returns `None` if no target has the metric.
pub(super) fn comparison_row(name: &str, unit: &str, figures: &[Option<Figure>]) -> Option<Row> {
    if figures.iter().all(Option::is_none) {
        return None;
    }
    let mut cells = vec![name.to_owned(), unit.to_owned()];
    let none = || "–".to_owned();
    cells.extend(figures.iter().map(|it| it.as_ref().map_or_else(none, Figure::format)));
    cells.extend(figures.iter().skip(1).map(|it| match (it, &figures[0]) {
        (Some(it), Some(first)) => it.ratio_to(first).map_or_else(|| NO_RATIO.to_owned(), |it| it.format()),
        _ => none(),
    }));
    Some(Row { cells, is_invalid: false })
}

/// The part of a caption that explains ranges and ratios.
pub(super) fn how_to_read(runs: &str) -> String {
    format!(
        "[min … max] of several {runs}. The first target is the baseline. A ratio is marked as noise if \
         the two ranges overlap, and with ? if a target has fewer than {ROUNDS_MIN} valid {runs}."
    )
}
