//! `millstream tune --plan`, `--apply` and `--undo`.

use cli::failure::Failure;
use cli::output::{JSON_VERSION, Output, Table};
use config::Config;
use serde_json::json;
use tuning::cores::pinned_cpus;
use tuning::system::System;
use tuning::tune::plan::{Change, Host, Plan};
use tuning::tune::tuner::{Outcome, Step, Tuner, Undone};

use super::source::failure;
use crate::offline::machine_setup;

pub(super) fn show_plan(system: &System, config: &Config, is_json: bool) -> Result<(), Failure> {
    let (plan, mut output) = (plan(system, config), Output::stdout());
    if is_json {
        output.json(&json!({ "version": JSON_VERSION, "changes": plan.changes, "notes": plan.notes }))?;
        return output.flush();
    }
    let mut table = Table::new(&["SETTING", "NOW", "PLANNED", "REASON"]);
    for Change { tunable, from, to, reason } in &plan.changes {
        table.row(vec![tunable.to_string(), from.clone(), to.clone(), reason.clone()]);
    }
    let table = (!plan.changes.is_empty()).then_some(&table);
    let last_line =
        if table.is_some() { "Nothing was changed. --apply makes these changes." } else { NOTHING };
    print(&mut output, table, &plan.notes, last_line)
}

pub(super) fn apply(system: System, config: &Config, is_json: bool) -> Result<(), Failure> {
    let (plan, tuner) = (plan(&system, config), Tuner::new(system));
    let steps = tuner.apply(&plan.changes).map_err(failure)?;
    let last_line = match changed(&steps) {
        _ if steps.is_empty() => NOTHING.to_owned(),
        0 => "Nothing was changed.".to_owned(),
        count => format!(
            "Changed {count} of {}, until --undo or the next reboot. The previous values are in {}.",
            steps.len(),
            tuner.undo_file().display()
        ),
    };
    report(&steps, &plan.notes, &last_line, is_json)?;
    check(&steps, "changed", "run --apply again to retry, or --undo to revert the others")
}

pub(super) fn undo(system: System, is_json: bool) -> Result<(), Failure> {
    let (steps, note) = match Tuner::new(system).undo().map_err(failure)? {
        Undone::Nothing => (Vec::new(), Some("no change is recorded")),
        Undone::ByReboot => (Vec::new(), Some("the reboot since --apply has already reverted its changes")),
        Undone::Steps(steps) => (steps, None),
    };
    let last_line = match steps.len() {
        0 => "There is nothing to undo.".to_owned(),
        all => format!("Restored {} of {all}.", changed(&steps)),
    };
    report(&steps, note.map(str::to_owned).as_slice(), &last_line, is_json)?;
    check(&steps, "restored", "these stay recorded: remove the cause, and run --undo again")
}

fn plan(system: &System, config: &Config) -> Plan {
    let setup = machine_setup::of(config, true);
    Plan::of(&Host::read(system, &setup.data_dirs), &pinned_cpus(system, &setup))
}

fn report(steps: &[Step], notes: &[String], last_line: &str, is_json: bool) -> Result<(), Failure> {
    let mut output = Output::report();
    if is_json {
        output.json(&json!({ "version": JSON_VERSION, "changes": steps, "notes": notes }))?;
        return output.flush();
    }
    let mut table = Table::new(&["SETTING", "FROM", "TO", "RESULT"]);
    for Step { tunable, from, to, outcome } in steps {
        let result = match outcome {
            Outcome::Changed => "changed".to_owned(),
            Outcome::Skipped(why) => format!("skipped: {why}"),
            Outcome::Failed(why) => format!("FAILED: {why}"),
        };
        table.row(vec![tunable.to_string(), from.clone(), to.clone(), result]);
    }
    print(&mut output, (!steps.is_empty()).then_some(&table), notes, last_line)
}

fn print(
    output: &mut Output<'_>,
    table: Option<&Table>,
    notes: &[String],
    last: &str,
) -> Result<(), Failure> {
    if let Some(table) = table {
        output.table(table)?;
    }
    for note in notes {
        output.message(&format!("note: {note}"))?;
    }
    output.message(last)?;
    output.flush()
}

fn changed(steps: &[Step]) -> usize {
    steps.iter().filter(|step| step.outcome == Outcome::Changed).count()
}

fn check(steps: &[Step], verb: &str, hint: &str) -> Result<(), Failure> {
    match steps.iter().filter(|step| matches!(step.outcome, Outcome::Failed(_))).count() {
        0 => Ok(()),
        count => Err(Failure::failed(format!("{count} of {} could not be {verb}", steps.len())).hint(hint)),
    }
}

const NOTHING: &str = "There is nothing to change.";
