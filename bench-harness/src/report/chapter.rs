//! What the report shows of a file that holds a whole comparison: a suite, a sweep over partition counts or
//! core counts, or a queue load.

use super::plot::Plot;
use super::table::Table;

pub(super) trait Chapter {
    fn title(&self) -> &'static str;
    fn description(&self) -> String;
    fn warnings(&self) -> Vec<String>;
    /// A standalone SVG with this style sheet, which sums up the chapter better than its first plot.
    fn picture(&self, _style: &str) -> Option<String> {
        None
    }
    /// `palette` lists the host's other targets, so that each keeps its color.
    fn plots(&self, palette: &[String], id: &str) -> Vec<Plot>;
    fn tables(&self) -> Vec<Table>;
}

/// Returns a target's position in the palette, to which it is added if it is new.
pub(super) fn color_of(title: &str, palette: &mut Vec<String>) -> usize {
    palette.iter().position(|known| known == title).unwrap_or_else(|| {
        palette.push(title.to_owned());
        palette.len() - 1
    })
}
