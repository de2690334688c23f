//! Selects and ends hanging transactions.

use std::time::Duration;

use client::Client;
use client::admin::IfMissing;
use client::admin::hanging::{History, objection};
use client::admin::transactions::OpenTransaction;
use client::error::ClientError;
use settings::units::parse_duration;

use crate::completeness::Completeness;
use crate::failure::{Failure, report_all};
use crate::output::{Output, remark};

#[derive(clap::Args)]
pub(super) struct Hanging {
    /// Select hanging transactions, which are open in a partition but unknown to every coordinator
    #[arg(long)]
    pub(super) hanging: bool,
    /// The topics to search; defaults to all topics
    #[arg(long, value_name = "TOPIC", requires = "hanging")]
    topic: Vec<String>,
    /// Minimum time since the producer's last write; use at least the brokers' transaction.max.timeout.ms
    #[arg(long, value_name = "DURATION", requires = "hanging", default_value = "15m")]
    #[arg(value_parser = |text: &str| parse_duration(text, Duration::from_secs(1)))]
    silent_for: Duration,
}

impl Hanging {
    /// A partition without a leader cannot be searched, and is an omission.
    pub(super) fn find(
        &self,
        client: &mut Client,
        completeness: &mut Completeness,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let topics = match &*self.topic {
            [] => client.retry(Client::topics)?,
            names => {
                names.iter().map(|name| client.topic(name, IfMissing::Fail)).collect::<Result<_, _>>()?
            }
        };
        topics.iter().for_each(|topic| completeness.report_all(topic.by_leader(&topic.indexes()).1));
        client.hanging_transactions(&topics, self.silent_for)
    }

    /// Commits or aborts the hanging transactions for which that matches the coordinator's log, or all of
    /// them with `force`.
    pub(super) fn end(&self, client: &mut Client, is_commit: bool, force: bool) -> Result<(), Failure> {
        let mut completeness = Completeness::default();
        let found = self.find(client, &mut completeness)?;
        if found.is_empty() {
            remark("no hanging transaction was found, so nothing was changed");
        }
        let history = (!force && !found.is_empty()).then(|| History::read(client, &found));
        let history = history.transpose().map_err(|error| {
            Failure::from(error).hint(
                "the outcome of a transaction is read from the coordinators' log; --force skips that check",
            )
        })?;
        let (mut output, mut failures) = (Output::report(), Vec::new());
        for open in &found {
            let recorded = history.as_ref().map(|history| history.of(open));
            if let Some((why, hint)) = recorded.and_then(|recorded| objection(open, recorded, is_commit)) {
                failures.push(Failure::failed(why).hint(hint));
                continue;
            }
            match client.retry(|client| client.write_marker(open, is_commit)) {
                Ok(()) if is_commit => output.line(&format!("{} committed", open.location()))?,
                Ok(()) => output.line(&format!("{} aborted", open.location()))?,
                Err(error) => failures.push(error.into()),
            }
        }
        output.flush()?;
        failures.extend(completeness.check().err());
        report_all(failures)
    }
}
