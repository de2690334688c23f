//! `millstream man-pages`: generates man pages from the `--help` texts.
#![allow(clippy::disallowed_methods, reason = "offline tools run without a reactor and write plain files")]

use std::fs;
use std::path::PathBuf;

use clap_mangen::Man;
use cli::failure::Failure;

#[derive(clap::Args)]
#[command(after_help = "Examples:
  millstream man-pages /usr/local/share/man/man1")]
pub(crate) struct Arguments {
    /// The output directory; created if it does not exist
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

pub(crate) fn run(command: clap::Command, arguments: &Arguments) -> Result<(), Failure> {
    let dir = &arguments.dir;
    let written = fs::create_dir_all(dir)
        .and_then(|()| pages(command).iter().try_for_each(|(name, page)| fs::write(dir.join(name), page)));
    written.map_err(|error| Failure::failed(format!("cannot write to {}: {error}", dir.display())))
}

/// Returns the file name and content of each page.
fn pages(command: clap::Command) -> Vec<(String, String)> {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let (mut pages, mut open) = (Vec::new(), vec![command]);
    while let Some(command) = open.pop() {
        open.extend(command.get_subcommands().cloned());
        let man = Man::new(command).source(concat!("Millstream ", env!("CARGO_PKG_VERSION")));
        let mut page = Vec::new();
        man.render(&mut page).expect("writing to memory cannot fail");
        pages.push((man.get_filename(), with_examples(&String::from_utf8_lossy(&page))));
    }
    pages
}

/// Splits the text after the options, which the generator emits as one section, into NOTES and EXAMPLES.
fn with_examples(page: &str) -> String {
    let page = page.replace("\nExamples:\n", "\n.SH EXAMPLES\n");
    page.replace(".SH EXTRA\n.SH EXAMPLES", ".SH EXAMPLES").replace(".SH EXTRA\n", ".SH NOTES\n")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn every_command_has_a_page_with_its_examples() {
        let pages = pages(crate::commands::Arguments::command());
        let page =
            |name: &str| &pages.iter().find(|(it, _)| it == name).unwrap_or_else(|| panic!("no {name}")).1;
        assert!(page("millstream.1").contains("millstream\\-start(1)"), "{}", page("millstream.1"));
        assert!(page("millstream.1").contains("\n.SH NOTES\nExit codes: "));
        let check = page("millstream-config-check.1");
        assert!(
            check.contains(".SH NOTES\nMILLSTREAM_ variables") && check.contains(".SH EXAMPLES\n"),
            "{check}"
        );
        assert!(pages.iter().all(|(name, page)| !name.contains("help") && !page.contains("EXTRA")));
    }
}
