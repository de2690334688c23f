//! What the result of an admin command lacks, and the causes that no single request reports as an error.

use std::collections::BTreeSet;

use client::Client;
use client::admin::Topic;
use client::admin::log_offsets::missing_coordinators;
use client::error::ClientError;
use client::omissions::{OmissionReason, Omissions};
use serde::Serialize;

use crate::failure::{Failure, check_complete};
use crate::output::count;

/// Flattened into each JSON document that can be partial.
#[derive(Default, Serialize)]
pub(crate) struct Completeness {
    pub(crate) omissions: Omissions,
    /// The last error, which gives the exit code and the hint.
    #[serde(skip)]
    cause: Option<Failure>,
}

impl Completeness {
    /// Records an error that affects only a part of the result.
    pub(crate) fn report(&mut self, error: ClientError) {
        self.omissions.add_error(&error);
        self.cause = Some(error.into());
    }

    pub(crate) fn report_all(&mut self, errors: Vec<ClientError>) {
        errors.into_iter().for_each(|error| self.report(error));
    }

    /// Names the brokers that Metadata leaves out although they have replicas of `topics`, or of any topic if
    /// that is empty. One without replicas may have been decommissioned.
    pub(crate) fn add_brokers_down(&mut self, client: &mut Client, topics: &[String]) -> Result<(), Failure> {
        let (_, mut nodes) = client.retry(Client::nodes)?;
        nodes.retain(|node| node.is_fenced);
        if nodes.is_empty() {
            return Ok(());
        }
        let mut all = client.retry(Client::topics)?;
        all.retain(|topic| topics.is_empty() || topics.contains(&topic.name));
        let holds = |topic: &Topic, id| topic.partitions.iter().any(|it| it.replicas.contains(&id));
        for node in nodes.iter().filter(|node| all.iter().any(|topic| holds(topic, node.id))) {
            self.omissions.add(OmissionReason::Unavailable, format!("broker {} is down", node.id));
        }
        Ok(())
    }

    /// Names the partitions of a coordinator's `topic` whose `entries` no broker lists.
    pub(crate) fn add_coordinators_down(
        &mut self,
        client: &mut Client,
        topic: &str,
        entries: &str,
    ) -> Result<(), Failure> {
        self.report_all(missing_coordinators(client, topic, entries)?);
        let Some(node) = client.retry(Client::nodes)?.1.into_iter().find(|it| it.is_fenced) else {
            return Ok(());
        };
        if count_denied(client, [topic])? > 0 {
            let message =
                format!("broker {} is down, and may be the only one that has some {entries}", node.id);
            self.omissions.add(OmissionReason::Unavailable, message);
        }
        Ok(())
    }

    /// Counts the topics that the user may not describe, among those that brokers store but Metadata does
    /// not list. The others were created or deleted in between.
    pub(crate) fn add_hidden_topics<'t>(
        &mut self,
        client: &mut Client,
        unlisted: impl IntoIterator<Item = &'t String>,
    ) -> Result<(), ClientError> {
        let names: BTreeSet<&str> = unlisted.into_iter().map(String::as_str).collect();
        if names.is_empty() {
            return Ok(());
        }
        let hidden = count_denied(client, names)?;
        if hidden > 0 {
            let message = format!("cannot check {} that you may not describe", count(hidden, "topic"));
            self.omissions.add(OmissionReason::Denied, message);
        }
        Ok(())
    }

    /// Like [`Self::check`], and also fails if there are `problems`.
    pub(crate) fn check_with(self, problems: &[String]) -> Result<(), Failure> {
        if problems.is_empty() {
            return self.check();
        }
        let failure = Failure::failed(problems.join("; "));
        if self.omissions.is_empty() {
            return Err(failure);
        }
        failure.print();
        self.check()
    }

    /// Ends a command that has printed its result.
    pub(crate) fn check(self) -> Result<(), Failure> {
        check_complete(&self.omissions).map_err(|failure| match (failure, self.cause) {
            (Failure::Error { text, .. }, Some(Failure::Error { code, hint, .. })) => {
                Failure::Error { code, text, hint }
            }
            (failure, _) => failure,
        })
    }
}

fn count_denied<'t>(
    client: &mut Client,
    topics: impl IntoIterator<Item = &'t str>,
) -> Result<u64, ClientError> {
    let errors = client.topics_named(topics)?.into_iter().filter_map(Result::err);
    Ok(errors.filter(|it| OmissionReason::of(it) == OmissionReason::Denied).count() as u64)
}
