//! The confirmation that commands require before a change that cannot be undone.

use std::io::{self, IsTerminal, Write};

use crate::failure::Failure;
use crate::printable::printable;

#[derive(clap::Args)]
pub struct Consent {
    /// Do not prompt for confirmation
    #[arg(short, long, aliases = ["execute", "no-confirm"])]
    yes: bool,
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
        let prompt = format!("millstream: {action} cannot be undone. Type `{word}` to continue: ");
        let prompted = io::stderr().write_all(printable(&prompt).as_bytes());
        prompted.map_err(|error| Failure::from_output_error(&error))?;
        let mut typed = String::new();
        match io::stdin().read_line(&mut typed) {
            Ok(_) if typed.trim() == word => Ok(true),
            Ok(_) => Err(Failure::failed("nothing was changed")),
            Err(error) => Err(Failure::failed(format!("cannot read the confirmation: {error}"))),
        }
    }
}
