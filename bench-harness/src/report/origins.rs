//! Keeps results apart that have the same target name but may come from different brokers or comparisons.
//!
//! Medians and plots select runs by their target's title, so each further origin gets a numbered name.

use std::path::{Path, PathBuf};

use super::groups::GroupsRun;
use super::run::Run;
use super::section;
use crate::machine::HostFacts;
use crate::result::{ClusterFacts, Limit, TargetFacts};

/// The first result of every origin so far, under its original name.
#[derive(Default)]
pub(super) struct Origins {
    runs: Vec<(Run, (Origin, Option<ClusterFacts>))>,
    groups: Vec<(GroupsRun, Origin)>,
    /// Each numbered name, with its first file.
    pub(super) notes: Vec<String>,
}

#[derive(PartialEq)]
enum Origin {
    Session(String),
    /// A session whose results have no ID: its command line and its directory.
    Command(Vec<String>, PathBuf),
    /// A broker that the user named. One that the harness started has no lasting address.
    Labeled(Option<String>, Vec<Limit>),
    /// An address does not show whether the broker or its settings changed, so each file stands alone.
    Unlabeled(String),
}

impl Origins {
    pub(super) fn separate_run(&mut self, path: &str, mut run: Run) -> Run {
        let result = &run.result;
        let origin = match (&result.session, result.command.get(1).map(String::as_str)) {
            (Some(id), _) => Origin::Session(id.clone()),
            (None, None | Some("run")) => Origin::of_single_run(path, &result.target),
            (None, Some(_)) => Origin::Command(result.command.clone(), Path::new(path).with_file_name("")),
        };
        let origin = (origin, result.cluster.map(|it| ClusterFacts { isr_min: None, ..it }));
        let key = |it: &Run| (it.target(), section::work(it), it.facts.as_ref().map(HostFacts::identity));
        let (index, is_new) = register(&mut self.runs, &run, origin, |it| key(it) == key(&run));
        self.rename(&mut run.result.target, index, is_new.then_some(path));
        run
    }

    pub(super) fn separate_groups(&mut self, path: &str, mut run: GroupsRun) -> GroupsRun {
        let origin = Origin::of_single_run(path, &run.found.target);
        let key = |it: &GroupsRun| (it.target(), it.facts.identity_without_disk());
        let collides = |it: &GroupsRun| key(it) == key(&run) && it.found.has_same_load(&run.found);
        let (index, is_new) = register(&mut self.groups, &run, origin, collides);
        self.rename(&mut run.found.target, index, is_new.then_some(path));
        run
    }

    fn rename(&mut self, target: &mut TargetFacts, index: usize, first_path: Option<&str>) {
        if index > 0 {
            target.name = format!("{} #{}", target.name(), index + 1);
            self.notes.extend(first_path.map(|path| format!("{} ({path})", target.name)));
        }
    }
}

impl Origin {
    fn of_single_run(path: &str, target: &TargetFacts) -> Self {
        if target.name.is_empty() {
            return Self::Unlabeled(path.to_owned());
        }
        Self::Labeled(target.start_up_us.is_none().then(|| target.bootstrap.clone()), target.limits.clone())
    }
}

/// Returns the index of `origin` among those that `result` collides with, and whether it is new.
fn register<T: Clone, O: PartialEq>(
    known: &mut Vec<(T, O)>,
    result: &T,
    origin: O,
    collides: impl Fn(&T) -> bool,
) -> (usize, bool) {
    let others: Vec<&O> = known.iter().filter(|(it, _)| collides(it)).map(|(_, it)| it).collect();
    if let Some(index) = others.iter().position(|it| **it == origin) {
        return (index, false);
    }
    let index = others.len();
    known.push((result.clone(), origin));
    (index, true)
}
