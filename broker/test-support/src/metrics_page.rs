//! The samples of one scrape of `/metrics`, and comparisons with expected values.
//!
//! A *selector* is the name of a sample without `millstream_`, followed by the labels that it must have:
//! `requests_total request=Produce`. Its value is the sum of the matching samples.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The values by sample name and labels.
pub struct MetricsPage(BTreeMap<(String, Vec<String>), f64>);

impl MetricsPage {
    /// Label values must not contain commas.
    pub fn parse(text: &str) -> Self {
        let mut samples = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').expect("a series and its value");
            let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
            let labels = labels.split(',').map(|label| label.replace('"', "")).collect();
            let key = (name.trim_start_matches("millstream_").to_owned(), labels);
            assert!(samples.insert(key, value.parse().expect("a number")).is_none(), "{series} is repeated");
        }
        Self(samples)
    }

    /// `None` if no sample matches.
    pub fn find(&self, selector: &str) -> Option<f64> {
        let (name, wanted) = selector.split_once(' ').unwrap_or((selector, ""));
        let has =
            |labels: &[String]| wanted.split_whitespace().all(|it| labels.iter().any(|label| label == it));
        let matching = self.0.iter().filter(|((sample, labels), _)| sample == name && has(labels));
        matching.map(|(_, value)| *value).reduce(|sum, value| sum + value)
    }

    #[track_caller]
    pub fn get(&self, selector: &str) -> f64 {
        self.find(selector).unwrap_or_else(|| panic!("no sample matches {selector}"))
    }

    /// How much each sample has grown since an earlier scrape.
    pub fn since(&self, earlier: &Self) -> Self {
        let growth = |key| self.0[key] - earlier.0.get(key).unwrap_or(&0.0);
        Self(self.0.keys().map(|key| (key.clone(), growth(key))).collect())
    }

    #[track_caller]
    pub fn assert_values(&self, expected: &[(&str, usize)]) {
        let found = expected.iter().map(|&(selector, value)| (selector, self.find(selector), value));
        let wrong: Vec<_> = found.filter(|(_, found, value)| *found != Some(*value as f64)).collect();
        assert!(wrong.is_empty(), "(selector, found, expected): {wrong:?}");
    }

    #[track_caller]
    pub fn assert_within(&self, selector: &str, expected: RangeInclusive<f64>) {
        let found = self.get(selector);
        assert!(expected.contains(&found), "{selector} is {found}, not within {expected:?}");
    }

    #[track_caller]
    pub fn assert_absent(&self, selector: &str) {
        assert_eq!(self.find(selector), None, "{selector}");
    }
}
