//! The `workloads` command: lists the built-in workloads, or prints one.

use super::file::SHIPPED;
use super::load;
use crate::failure::Failure;

/// List the built-in workloads, or print one as a template.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The workload to print.
    name: Option<String>,
}

pub(crate) fn main(args: Args) -> Result<(), Failure> {
    if let Some(name) = &args.name {
        load(name)?;
        let text = SHIPPED.iter().find(|(shipped, _)| shipped == name).map(|(_, text)| *text);
        print!(
            "{}",
            text.ok_or_else(|| Failure::usage(format!("{name} is a file, not a built-in workload")))?
        );
        return Ok(());
    }
    for (name, _) in SHIPPED {
        let workload = load(name)?;
        println!("{name}\n    {}", workload.about);
    }
    Ok(())
}
