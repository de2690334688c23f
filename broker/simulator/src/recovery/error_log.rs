//! The ERROR lines that the broker logs, with the fields that name a partition and lost offsets.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::trace;

/// Clones share the lines.
#[derive(Clone, Default)]
pub(crate) struct ErrorLog(Arc<Mutex<Vec<ErrorLine>>>);

#[derive(Clone, Debug)]
pub(crate) struct ErrorLine {
    /// `<topic>-<index>`, or empty.
    pub(super) partition: String,
    /// The offsets that the line reports as lost.
    pub(crate) lost: Option<RangeInclusive<i64>>,
    pub(super) text: String,
}

impl ErrorLog {
    /// Runs `work`, and collects what it logs.
    pub(crate) fn capture<T>(self, is_verbose: bool, work: impl FnOnce() -> T) -> T {
        trace::with_error_layer(self, is_verbose, work)
    }

    /// Removes and returns the lines about a partition.
    pub(crate) fn take(&self, partition: &str) -> Vec<ErrorLine> {
        self.lines().extract_if(.., |line| line.partition == partition).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.lines().len()
    }

    /// The lines after the first `count`, which stay in the log.
    pub(super) fn after(&self, count: usize) -> Vec<ErrorLine> {
        self.lines()[count..].to_vec()
    }

    pub(super) fn last_text(&self) -> Option<String> {
        self.lines().last().map(|line| line.text.clone())
    }

    fn lines(&self) -> MutexGuard<'_, Vec<ErrorLine>> {
        self.0.lock().expect("nothing panics while it holds the lock")
    }
}

impl<S: Subscriber> Layer<S> for ErrorLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() != Level::ERROR {
            return;
        }
        let mut fields = BTreeMap::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            fields.insert(field.name(), format!("{value:?}").trim_matches('"').to_owned());
        });
        let partition = match (fields.get("topic"), fields.get("partition")) {
            (Some(topic), Some(index)) if index.parse::<i32>().is_ok() => format!("{topic}-{index}"),
            (_, name) => name.cloned().unwrap_or_default(),
        };
        let offset = |name| fields.get(name).and_then(|text| text.parse().ok());
        let is_bounded = fields.get("message").is_none_or(|it| !it.contains("nor are any later ones"));
        let last = offset("last_offset").filter(|_| is_bounded).unwrap_or(i64::MAX);
        let lost = offset("first_offset").map(|first| first..=last);
        self.lines().push(ErrorLine { partition, lost, text: format!("{fields:?}") });
    }
}
