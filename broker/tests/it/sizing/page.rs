//! Reads the figures of docs/operate/checklist.md, and checks the arithmetic of its examples.

use std::fs;

pub(super) struct Page(String);

/// The columns of the sizing table, after the row's name.
#[derive(Clone, Copy, Debug)]
pub(super) enum Column {
    Memory,
    Descriptors,
    Disk,
    Example,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) cores: u64,
    pub(super) dirs: u64,
    pub(super) replicas: u64,
    pub(super) busy_replicas: u64,
    pub(super) connections: u64,
}

impl Page {
    pub(super) fn read() -> Self {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/checklist.md");
        Self(fs::read_to_string(path).unwrap().replace('*', ""))
    }

    pub(super) fn estimate(&self, column: Column, size: Size) -> u64 {
        let counts = [
            ("Broker", 1),
            ("Core", size.cores),
            ("Data directory", size.dirs),
            ("Commit log", size.cores * size.dirs),
            ("Replica in use", size.replicas),
            ("Busy replica", size.busy_replicas),
            ("Connection", size.connections),
        ];
        counts.into_iter().map(|(row, count)| count * self.coefficient(row, column)).sum()
    }

    /// An empty cell is 0.
    pub(super) fn coefficient(&self, row: &str, column: Column) -> u64 {
        let line = self.0.lines().find(|line| line.starts_with(&format!("| {row}")));
        let line = line.unwrap_or_else(|| panic!("the checklist has no row {row:?}"));
        quantity(line.split('|').nth(column as usize + 2).unwrap()) as u64
    }

    pub(super) fn number_after(&self, words: &str) -> f64 {
        let text = Vec::from_iter(self.0.split_whitespace()).join(" ");
        let (_, rest) = text.split_once(words).unwrap_or_else(|| panic!("the checklist lacks {words:?}"));
        quantity(rest)
    }
}

/// The number at the start of `text`, in bytes if a binary unit follows.
fn quantity(text: &str) -> f64 {
    let mut words = text.split_whitespace().map(|word| word.trim_end_matches(['.', ',']));
    let number: f64 = words.next().map_or(0.0, |word| word.replace(',', "").parse().unwrap());
    let shift = match words.next() {
        Some("KiB") => 10,
        Some("MiB") => 20,
        Some("GiB") => 30,
        _ => 0,
    };
    number * f64::from(1u32 << shift)
}

#[test]
fn the_examples_follow_from_the_formulas() {
    #[track_caller]
    fn assert_rounded(stated: f64, exact: f64) {
        assert!((stated / exact - 1.0).abs() < 0.015, "the checklist has {stated} instead of {exact}");
    }
    let page = Page::read();
    let [cores, dirs, replicas, busy_replicas, connections] =
        ["Core", "Data directory", "Replica in use", "Busy replica", "Connection"]
            .map(|row| page.coefficient(row, Column::Example));
    let size = Size { cores, dirs, replicas, busy_replicas, connections };
    assert_eq!(page.coefficient("Commit log", Column::Example), cores * dirs);
    for column in [Column::Memory, Column::Descriptors, Column::Disk] {
        assert_rounded(page.coefficient("Total", column) as f64, page.estimate(column, size) as f64);
    }
    let number = |words| page.number_after(words);
    let limit = number("`memory_bytes` should be at least") * page.estimate(Column::Memory, size) as f64;
    assert_rounded(number("the base memory, which makes"), limit);

    let daily_tb = number("a broker that stores an average of") * number("Plan for") * 86_400.0 / 1e6;
    let drive_writes = daily_tb / number("On a drive of");
    assert_rounded(number("MB/s writes"), daily_tb);
    assert_rounded(number("TB, that is"), drive_writes);
    assert_rounded(number("1 DWPD over five years reaches its rating after"), 5.0 / drive_writes);
}
