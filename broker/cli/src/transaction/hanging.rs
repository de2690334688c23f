//! Finds and ends hanging transactions, which are open in a partition but unknown to every coordinator. They
//! never end on their own, and they block `read_committed` consumers.

use std::collections::BTreeMap;
use std::time::Duration;

use client::admin::transactions::{OpenTransaction, now_ms};
use client::admin::{Client, IfMissing};
use client::error::ClientError;
use cluster::units::parse_duration;

use super::history::History;
use super::outcomes::Outcomes;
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
    /// Adds an error to `skipped` for each partition that cannot be searched because it has no leader.
    pub(super) fn find(
        &self,
        client: &mut Client,
        skipped: &mut Vec<ClientError>,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let topics = match &*self.topic {
            [] => client.retry(Client::topics)?,
            names => {
                names.iter().map(|name| client.topic(name, IfMissing::Fail)).collect::<Result<_, _>>()?
            }
        };
        let last_write_cutoff_ms = now_ms() - self.silent_for.as_millis() as i64;
        let mut found = Vec::new();
        for topic in &topics {
            skipped.extend(topic.by_leader(&topic.indexes()).1);
            let open = client.retry(|client| client.open_transactions(topic))?;
            found.extend(open.into_iter().filter(|it| it.last_write_ms <= last_write_cutoff_ms));
        }
        if found.is_empty() {
            return Ok(found);
        }
        let ids = client.retry(Client::all_transactional_ids)?;
        let ids: BTreeMap<i64, String> = ids.into_iter().map(|it| (it.producer_id, it.id)).collect();
        let mut hanging = Vec::new();
        for open in found {
            let known = match ids.get(&open.producer_id) {
                Some(id) => client.retry(|client| client.transaction(id))?,
                None => None,
            };
            let topics = known.iter().flat_map(|known| &known.topics);
            let is_known =
                topics.filter(|it| it.topic == open.topic).any(|it| it.partitions.contains(&open.index));
            if !is_known {
                hanging.push(open);
            }
        }
        // A transaction that ended while the coordinators were being queried is also unknown to them. Check
        // again, because a marker for it could end its producer's next transaction.
        let mut still_open = Vec::new();
        for topic in topics.iter().filter(|topic| hanging.iter().any(|it| it.topic == topic.name)) {
            still_open.extend(client.retry(|client| client.open_transactions(topic))?);
        }
        hanging.retain(|open| still_open.contains(open));
        Ok(hanging)
    }

    /// Commits or aborts the hanging transactions for which that matches the coordinator's log, or all of
    /// them with `force`.
    pub(super) fn end(&self, client: &mut Client, is_commit: bool, force: bool) -> Result<(), Failure> {
        let mut skipped = Vec::new();
        let found = self.find(client, &mut skipped)?;
        if found.is_empty() {
            remark("no hanging transaction was found, so nothing was changed");
        }
        let history = if force || found.is_empty() { None } else { Some(History::read(client, &found)?) };
        let mut output = Output::report();
        let mut failures: Vec<Failure> = skipped.into_iter().map(Failure::from).collect();
        for open in &found {
            let recorded = history.as_ref().map(|history| history.of(open));
            if let Some(objection) = recorded.and_then(|recorded| objection(open, recorded, is_commit)) {
                failures.push(objection);
                continue;
            }
            match client.retry(|client| client.write_marker(open, is_commit)) {
                Ok(()) if is_commit => output.line(&format!("{} committed", open.location()))?,
                Ok(()) => output.line(&format!("{} aborted", open.location()))?,
                Err(error) => failures.push(error.into()),
            }
        }
        output.flush()?;
        report_all(failures)
    }
}

/// Returns why the transaction must not be ended this way, if there is a reason. A commit needs proof in the
/// coordinator's log. An abort is the default outcome and only needs the absence of a recorded commit.
fn objection(open: &OpenTransaction, recorded: Outcomes, is_commit: bool) -> Option<Failure> {
    const FORCE_HINT: &str = "a single marker ends all these records: with --force, `transaction commit` makes them all \
         visible to consumers and `transaction abort` discards them all";
    let Outcomes { commits, aborts, is_complete, is_in_progress } = recorded;
    let (why, hint) = match is_commit {
        _ if is_in_progress => (
            "its producer has started another transaction in that partition".to_owned(),
            "stop the producer and try again",
        ),
        _ if commits > 0 && aborts > 0 => {
            (format!("it spans {commits} committed and {aborts} aborted transactions"), FORCE_HINT)
        }
        true if commits > 0 && is_complete => return None,
        false if commits == 0 => return None,
        true if aborts > 0 => (
            "the coordinator recorded an abort".to_owned(),
            "abort it with `millstream transaction abort --hanging`",
        ),
        false if is_complete => (
            "the coordinator recorded a commit".to_owned(),
            "commit it with `millstream transaction commit --hanging`",
        ),
        _ => (
            format!(
                "the coordinator's log does not show the outcome of all its records ({commits} commits \
                 are on record)"
            ),
            FORCE_HINT,
        ),
    };
    Some(Failure::failed(format!("{} is left open: {why}", open.location())).hint(hint))
}
