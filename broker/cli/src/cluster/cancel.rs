//! The `--cancel` option of `millstream cluster move` and `reassign`.

use client::Client;
use client::admin::survey::Survey;

use super::directories::Directories;
use super::moves::{Confirmation, Move};
use super::throttle::Throttle;
use super::{format_partition, note, steps, with_details};
use crate::failure::{Failure, report_all};
use crate::output::Output;

/// Cancels the selected moves that are in progress. If that leaves no reassignment, also removes the
/// throttles that an interrupted command may have left behind.
pub(super) fn run(
    client: &mut Client,
    survey: &Survey,
    selected: &[Move],
    consent: &Confirmation,
    keeps_throttles: bool,
) -> Result<(), Failure> {
    let directories = Directories::query(client, selected)?;
    let is_reassigned = |it: &&Move| survey.reassignments.contains_key(&it.topic_partition());
    let running: Vec<Move> =
        selected.iter().filter(|it| is_reassigned(it) || directories.is_moving(it)).cloned().collect();
    let others = survey.reassignments.len() - selected.iter().filter(is_reassigned).count();
    consent.check_printed(print(&running, others))?;
    if consent.dry_run || !running.is_empty() && !consent.confirm("cancel these reassignments")? {
        return Ok(());
    }
    let (canceled, errors) = steps::cancel(client, &running)?;
    let names: Vec<String> = canceled.iter().map(format_partition).collect();
    let done = format!("canceled: {}", if names.is_empty() { "none".to_owned() } else { names.join(" ") });
    report_all(errors).map_err(|it| with_details(it, &[done.clone(), THROTTLES_KEPT.to_owned()]))?;
    if keeps_throttles || others > 0 {
        note(format_args!("{THROTTLES_KEPT}"));
    } else {
        let throttle = Throttle::for_topics(survey, selected.iter().map(|it| it.topic.clone()));
        throttle.clear(client, survey).map_err(|it| with_details(it, &[done]))?;
    }
    let completed = running.iter().map(Move::topic_partition).filter(|it| !canceled.contains(it));
    let failure =
        |it| Failure::failed(format!("{} completed before it could be canceled", format_partition(&it)));
    report_all(completed.map(failure).collect())
}

fn print(running: &[Move], others: usize) -> Result<(), Failure> {
    let mut output = Output::stdout();
    for it in running {
        output.line(&format_partition(&it.topic_partition()))?;
    }
    match (running.len(), others) {
        (0, 0) => output.line("No reassignments are in progress.")?,
        (0, _) => output.line("None of these partitions is being reassigned.")?,
        _ => {}
    }
    output.flush()
}

const THROTTLES_KEPT: &str =
    "throttles that are set stay set; `millstream cluster reassign --clear-throttles` removes them";
