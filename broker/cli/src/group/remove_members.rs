//! `millstream group remove-members`.

use client::admin::groups::Member;

use super::{GroupName, no_such_group};
use crate::brokers::Brokers;
use crate::failure::{Failure, report_all};
use crate::output::Output;

#[derive(clap::Args)]
#[command(after_help = "The group rebalances. A member that is still running joins again.

Examples:
  millstream group remove-members billing --member billing-3
  millstream group remove-members billing --all")]
pub(crate) struct Arguments {
    #[command(flatten)]
    group: GroupName,
    /// A static member's group.instance.id, or a member ID; may be repeated
    #[arg(long = "member", alias = "instance", value_name = "ID", required_unless_present = "all")]
    members: Vec<String>,
    /// Remove all members
    #[arg(long, conflicts_with = "members")]
    all: bool,
    #[command(flatten)]
    brokers: Brokers,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let name = arguments.group.get();
    let mut client = arguments.brokers.connect()?;
    let group = client.retry(|client| client.group(name))?.ok_or_else(|| no_such_group(name))?;
    let has_id = |member: &Member, id: &String| member.id == *id || member.instance.as_ref() == Some(id);
    if let Some(id) = arguments.members.iter().find(|id| !group.members.iter().any(|it| has_id(it, id))) {
        let failure = Failure::failed(format!("group {name} has no member {id}; no member was removed"));
        return Err(failure.hint("list the members with `millstream group describe`"));
    }
    if group.members.is_empty() {
        return Err(Failure::failed(format!("group {name} has no members")));
    }
    let is_selected = |it: &&Member| arguments.all || arguments.members.iter().any(|id| has_id(it, id));
    let (mut output, mut failures) = (Output::report(), Vec::new());
    for member in group.members.iter().filter(is_selected) {
        match client.retry(|client| client.remove_member(name, group.kind, member)) {
            Ok(()) => {
                output.message(&format!("{} removed", member.instance.as_ref().unwrap_or(&member.id)))?
            }
            Err(error) => failures.push(error),
        }
    }
    output.flush()?;
    report_all(failures)
}
