//! Fits a view into a terminal of a given size.

use unicode_width::UnicodeWidthStr;

use super::sections::{SENTENCE_COLUMNS, Section};
use super::snapshot::View;
use crate::printable::printable;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Header,
    Warning,
}

/// One line of the screen: printable, and no wider than the terminal.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) style: Style,
    pub(super) text: String,
}

/// What the terminal shows.
pub(super) struct Screen {
    pub(super) view: View,
    /// Empty until the first sample of the view arrives.
    pub(super) sections: Vec<Section>,
    pub(super) problems: Vec<String>,
    /// The seconds since the last sample, once the next one is overdue.
    pub(super) overdue_s: Option<u64>,
    /// The number of rows by which each table is scrolled, as far as it can be.
    pub(super) scroll: usize,
}

const PROBLEMS_SHOWN: usize = 3;
/// Limits the work for a name that consists of characters without width.
const CHARACTERS_PER_COLUMN_MAX: usize = 4;
const COLUMN_GAP: &str = "  ";
/// A blank line and the header.
const LINES_PER_HEADER: usize = 2;
/// A sentence gets its own line rather than being cut to less than this.
const SENTENCE_WIDTH_MIN: usize = 40;

impl Screen {
    pub(super) fn new(view: View) -> Self {
        Self { view, sections: Vec::new(), problems: Vec::new(), overdue_s: None, scroll: 0 }
    }

    /// Returns at most `height` lines, and limits the scroll position to what they can show.
    pub(super) fn layout(&mut self, width: usize, height: usize) -> Vec<Line> {
        let line = |style, text: &str| Line { style, text: truncate(&printable(text), width) };
        let mut lines = vec![line(Style::Plain, &self.title())];
        let overdue =
            self.overdue_s.map(|seconds| format!("no update for {seconds} s: waiting for a broker"));
        let problems = overdue.iter().chain(&self.problems).take(PROBLEMS_SHOWN);
        lines.extend(problems.map(|it| line(Style::Warning, it)));
        let counts: Vec<usize> = self.sections.iter().map(|it| it.rows.len()).collect();
        let wrapped: Vec<_> = self.sections.iter().map(|it| wrapped_column(it, width)).collect();
        let lines_per_row = if wrapped.iter().any(Option::is_some) { 2 } else { 1 };
        let free_lines = height.saturating_sub(lines.len() + counts.len() * LINES_PER_HEADER);
        let shown = share(free_lines / lines_per_row, &counts);
        let hidden = counts.iter().zip(&shown).map(|(count, shown)| count - shown);
        self.scroll = self.scroll.min(hidden.max().unwrap_or(0));
        for ((section, shown), wrapped) in self.sections.iter().zip(shown).zip(wrapped) {
            let first = self.scroll.min(section.rows.len() - shown);
            let rows = &section.rows[first..first + shown];
            let mut table = align(section.header, rows, wrapped, width).into_iter();
            lines.push(line(Style::Plain, ""));
            lines.extend(table.next().map(|header| line(Style::Header, &format!("{header:width$}"))));
            for (text, row) in table.zip(rows) {
                lines.push(line(Style::Plain, &text));
                lines.extend(wrapped.map(|at| line(Style::Plain, &format!("{COLUMN_GAP}{}", row[at]))));
            }
        }
        lines.truncate(height);
        lines
    }

    fn title(&self) -> String {
        let tab = |(view, name)| if view == self.view { format!("[{name}]") } else { format!(" {name} ") };
        let tabs = [
            (View::Cores, "cores"),
            (View::Topics, "topics"),
            (View::Groups, "groups"),
            (View::Slow, "slow"),
            (View::Events, "events"),
        ]
        .map(tab);
        format!("{}   c/t/g/s/e: view  arrows: scroll  q: quit", tabs.join(""))
    }
}

/// Divides `lines` evenly among tables with `counts` rows. A short table leaves its remainder to the others.
fn share(mut lines: usize, counts: &[usize]) -> Vec<usize> {
    let mut shortest_first: Vec<usize> = (0..counts.len()).collect();
    shortest_first.sort_by_key(|at| counts[*at]);
    let mut shares = vec![0; counts.len()];
    for (served, at) in shortest_first.into_iter().enumerate() {
        shares[at] = counts[at].min(lines / (counts.len() - served));
        lines -= shares[at];
    }
    shares
}

/// The column of sentences, if the columns before it leave too little room.
fn wrapped_column(section: &Section, width: usize) -> Option<usize> {
    let column = section.header.iter().position(|it| SENTENCE_COLUMNS.contains(it))?;
    let width_of =
        |at: usize| section.rows.iter().map(|row| row[at].width()).fold(section.header[at].len(), usize::max);
    let used: usize = (0..column).map(|at| width_of(at) + COLUMN_GAP.len()).sum();
    (used + width_of(column).min(SENTENCE_WIDTH_MIN) > width).then_some(column)
}

/// Aligns the header and the rows in those columns that fit. A long name must not push out the figures.
fn align(header: &[&str], rows: &[Vec<String>], skipped: Option<usize>, width: usize) -> Vec<String> {
    let (mut lines, mut used) = (vec![String::new(); 1 + rows.len()], 0);
    for (column, title) in header.iter().enumerate().filter(|(at, _)| Some(*at) != skipped) {
        let width_max =
            if SENTENCE_COLUMNS.contains(title) { width.saturating_sub(used) } else { width * 2 / 5 };
        let texts = [*title].into_iter().chain(rows.iter().map(|row| row[column].as_str()));
        let cells: Vec<String> = texts.map(|text| truncate(&printable(text), width_max.max(1))).collect();
        let column_width = cells.iter().map(|it| it.width()).max().unwrap_or(0);
        if used + column_width > width {
            break;
        }
        used += column_width + COLUMN_GAP.len();
        for (line, cell) in lines.iter_mut().zip(&cells) {
            line.extend([cell, &" ".repeat(column_width - cell.width()), COLUMN_GAP]);
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

fn truncate(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    // An emoji can be wider than its characters, so whole prefixes are measured.
    let prefixes = text.char_indices().map(|(end, _)| &text[..end]).take(width * CHARACTERS_PER_COLUMN_MAX);
    prefixes.take_while(|it| it.width() < width).last().map(|it| format!("{it}…")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use client::admin::slow_requests::SlowRequests;
    use client::omissions::Omissions;
    use protocol::messages::describe_activity_response::CoreActivity;
    use protocol::messages::describe_slow_requests_response::DescribedSlowRequest;
    use protocol::messages::{DescribeActivityResponse, DescribeSlowRequestsResponse};

    use super::*;
    use crate::top::sections;
    use crate::top::snapshot::{Rows, Snapshot};

    fn screen(tables: &[&[&str]]) -> Screen {
        let section = |names: &&[&str]| Section {
            header: &["NAME", "LOAD", "PRINCIPAL"],
            rows: names.iter().map(|name| [name, "1%", "User:a"].map(str::to_owned).to_vec()).collect(),
        };
        Screen { sections: tables.iter().map(section).collect(), ..Screen::new(View::Cores) }
    }

    fn body(screen: &mut Screen, width: usize, height: usize) -> Vec<String> {
        screen.layout(width, height).iter().skip(1).map(|line| line.text.trim_end().to_owned()).collect()
    }

    /// The cells of each row on a terminal of 100 by 30, and the first table in a pipe.
    fn shown_and_piped(rows: Rows) -> (Vec<Vec<String>>, Section) {
        let snapshot = Snapshot::new(rows, Omissions::default());
        let mut screen = Screen { sections: sections::of(&snapshot, true), ..Screen::new(View::Cores) };
        let cells = |line: &String| {
            line.split(COLUMN_GAP).filter(|it| !it.is_empty()).map(|it| it.trim().to_owned()).collect()
        };
        let shown = body(&mut screen, 100, 30)[LINES_PER_HEADER..].iter().map(cells).collect();
        (shown, sections::of(&snapshot, false).remove(0))
    }

    #[test]
    fn a_terminal_shows_the_stuck_and_the_busiest_of_64_cores_first() {
        let core = |core| CoreActivity {
            core,
            is_responsive: core != 40,
            load: f64::from(core) / 100.0,
            ..Default::default()
        };
        let broker = DescribeActivityResponse { cores: (0..64).map(core).collect(), ..Default::default() };
        let (shown, piped) = shown_and_piped(Rows::of_cores(vec![broker]));
        assert_eq!([0, 1, 2].map(|row| shown[row][1].as_str()), ["40", "63", "62"]);
        assert_eq!([0, 1, 2].map(|row| piped.rows[row][1].as_str()), ["0", "1", "2"]);
    }

    #[test]
    fn a_long_cause_does_not_push_out_the_broker_core_and_partition() {
        let (cause, topic) = ("slow".repeat(30), Some("orders".to_owned()));
        let api = "Produce".to_owned();
        let request = DescribedSlowRequest {
            api,
            core: 63,
            topic,
            partition: 7,
            cause: cause.clone(),
            ..Default::default()
        };
        let broker =
            DescribeSlowRequestsResponse { node_id: 2, requests: vec![request], ..Default::default() };
        let (shown, piped) = shown_and_piped(Rows::Slow(SlowRequests::merge(vec![broker], 1)));
        assert_eq!(shown[0][3..6], ["2", "63", "orders-7"]);
        assert!(shown[0][6].starts_with(&cause[..40]), "{shown:?}");
        assert_eq!(piped.header[3..7], ["CAUSE", "BROKER", "CORE", "PARTITION"]);
        assert_eq!(piped.rows[0][3..7], [cause.as_str(), "2", "63", "orders-7"]);
    }

    #[test]
    fn long_names_move_the_cause_to_its_own_line() {
        let cause = "follower 3 took 900.0 ms to replicate the records";
        let request = DescribedSlowRequest {
            api: "ConsumerGroupHeartbeat".to_owned(),
            topic: Some("__consumer_offsets".to_owned()),
            partition: 49,
            cause: cause.to_owned(),
            ..Default::default()
        };
        let broker = DescribeSlowRequestsResponse { requests: vec![request; 20], ..Default::default() };
        let (shown, _) = shown_and_piped(Rows::Slow(SlowRequests::merge(vec![broker], 20)));
        assert_eq!(shown.len(), 26);
        assert_eq!(shown[24][5], "__consumer_offsets-49");
        assert_eq!(shown[25], [cause]);
    }

    #[test]
    fn names_are_escaped_truncated_and_aligned_by_display_width() {
        let mut screen = screen(&[&["注文", "\u{1b}[2J", "a-very-long-client-id"]]);
        let expected = ["", "NAME       LOAD", "注文       1%", "\\u{1b}[2J  1%", "a-very-l…  1%"];
        assert_eq!(body(&mut screen, 24, 10), expected);
    }

    #[test]
    fn emoji_are_truncated_by_their_width_on_the_screen() {
        let heart = "\u{2764}\u{fe0f}";
        assert_eq!(truncate(&heart.repeat(9), 8), heart.repeat(3) + "\u{2764}…");
    }

    #[test]
    fn tables_share_the_height_and_scroll_to_their_ends() {
        let mut screen = screen(&[&["a"], &["b", "c", "d", "e", "f"]]);
        let names = |screen: &mut Screen| -> String {
            body(screen, 80, 9).iter().filter_map(|line| line.chars().next()).collect()
        };
        assert_eq!(names(&mut screen), "NaNbcd");
        screen.scroll = usize::MAX;
        assert_eq!((names(&mut screen), screen.scroll), ("NaNdef".to_owned(), 2));
    }

    #[test]
    fn every_size_is_respected() {
        let mut screen = screen(&[&["注文注文注文", "b"], &[], &["c"]]);
        screen.problems = vec!["broker 2 is down".to_owned()];
        for (width, height) in (0..40).flat_map(|width| (0..14).map(move |height| (width, height))) {
            let lines = screen.layout(width, height);
            assert!(lines.len() <= height && lines.iter().all(|it| it.text.width() <= width), "{lines:?}");
        }
    }
}
