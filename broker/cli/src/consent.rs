//! The confirmation that commands require before a change that cannot be undone.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};

use client::Client;

use crate::failure::Failure;
use crate::output::remark;
use crate::printable::printable;

#[derive(clap::Args)]
pub struct Consent {
    /// Do not prompt for confirmation
    #[arg(short, long, aliases = ["execute", "no-confirm"])]
    pub(crate) yes: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
}

/// The last line of a dry run's output.
pub const DRY_RUN: &str = "Nothing was changed, because of --dry-run.";

impl Consent {
    /// Returns whether to make the change, which is false for a dry run. Without `--yes`, the user must type
    /// `word`. `action` is the subject of a sentence, such as "deleting orders".
    pub fn confirm(&self, action: &str, word: &str) -> Result<bool, Failure> {
        if self.dry_run || self.yes {
            return Ok(!self.dry_run);
        }
        if !io::stdin().is_terminal() {
            let text =
                format!("{action} cannot be undone, and there is no terminal to prompt for confirmation");
            return Err(Failure::usage(text).hint("add --yes to confirm"));
        }
        prompt(&format!("{action} cannot be undone"), word).map(|()| true)
    }

    /// Like [`Self::confirm`], and fails if one of the topics is created again while the prompt waits.
    pub(crate) fn confirm_for_topics(
        &self,
        client: &mut Client,
        topics: &[&str],
        action: &str,
        word: &str,
    ) -> Result<bool, Failure> {
        if self.dry_run || self.yes || !io::stdin().is_terminal() {
            return self.confirm(action, word);
        }
        let mut ids = || -> Result<BTreeSet<_>, Failure> {
            let found = client.retry(|client| client.topics_named(topics.iter().copied()))?;
            Ok(found.into_iter().flatten().map(|(topic, _)| topic.id).collect())
        };
        let (before, is_confirmed) = (ids()?, self.confirm(action, word)?);
        if !ids()?.is_subset(&before) {
            return Err(Failure::failed(
                "a topic was created again while the prompt waited; nothing was changed",
            ));
        }
        Ok(is_confirmed)
    }

    /// Reports what is done, unless the prompt has.
    pub(crate) fn announce(&self, action: &str) {
        match (self.dry_run, self.yes) {
            (true, _) => remark(&format!("dry run of {action}")),
            (_, true) => remark(action),
            _ => {}
        }
    }
}

fn prompt(statement: &str, word: &str) -> Result<(), Failure> {
    let text = format!("millstream: {statement}. Type `{word}` to continue: ");
    let prompted = io::stderr().write_all(printable(&text).as_bytes());
    prompted.map_err(|error| Failure::from_output_error(&error))?;
    let mut typed = String::new();
    match io::stdin().read_line(&mut typed) {
        Ok(_) if typed.trim() == word => Ok(()),
        Ok(_) => Err(Failure::failed("nothing was changed")),
        Err(error) => Err(Failure::failed(format!("cannot read the confirmation: {error}"))),
    }
}
