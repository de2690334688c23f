//! Placement of standby tasks. They start where the state already is, and move only if that spreads a task
//! over more tag values or evens out the load.

use std::collections::{BTreeMap, BTreeSet};

use super::Problem;

/// The candidates compared in one pass over all standbys. A very large group compares only some processes for
/// each task.
const CANDIDATES_MAX: usize = 1 << 19;
/// Most assignments need one or two passes.
const PASSES_MAX: usize = 6;

/// Returns the members that get each task as a standby.
pub(super) fn assign(problem: &Problem<'_>, owners: &[usize], replicas: usize) -> Vec<Vec<usize>> {
    let replicas = replicas.min(problem.processes.len() - 1);
    let stateful: Vec<usize> = (0..owners.len()).filter(|task| problem.tasks[*task].is_stateful).collect();
    let candidates = (CANDIDATES_MAX / (stateful.len() * replicas).max(1)).max(2);
    let mut placement = Placement::new(problem, owners, candidates);
    for &task in &stateful {
        for &member in &problem.tasks[task].with_state {
            if placement.standbys[task].len() < replicas && !placement.has(problem.process_of[member], task) {
                placement.add(task, member);
            }
        }
    }
    for &task in &stateful {
        while placement.standbys[task].len() < replicas {
            placement.add(task, placement.best_member(task));
        }
    }
    for _ in 0..PASSES_MAX {
        if stateful.iter().map(|task| placement.improve(*task)).sum::<usize>() == 0 {
            break;
        }
    }
    placement.standbys
}

struct Placement<'a> {
    problem: &'a Problem<'a>,
    owners: &'a [usize],
    /// How many processes to compare for each standby.
    candidates: usize,
    standbys: Vec<Vec<usize>>,
    /// Each member's number of active and standby tasks.
    loads: Vec<usize>,
    /// For each process, pairs of a load and a member.
    by_load: Vec<BTreeSet<(usize, usize)>>,
    /// For each process, how many standbys of its active tasks each other process has. When these are even,
    /// the processes that take over after a failure already have the state.
    backups: Vec<BTreeMap<usize, usize>>,
}

impl<'a> Placement<'a> {
    fn new(problem: &'a Problem<'a>, owners: &'a [usize], candidates: usize) -> Self {
        let mut loads = vec![0; problem.members.len()];
        owners.iter().for_each(|owner| loads[*owner] += 1);
        let with_loads = |members: &Vec<usize>| members.iter().map(|it| (loads[*it], *it)).collect();
        let by_load = problem.processes.iter().map(with_loads).collect();
        let backups = vec![BTreeMap::new(); problem.processes.len()];
        Self {
            problem,
            owners,
            candidates,
            standbys: vec![Vec::new(); owners.len()],
            loads,
            by_load,
            backups,
        }
    }

    /// Moves each standby of a task for which there is a better member. Returns how many moved.
    fn improve(&mut self, task: usize) -> usize {
        let mut moves = 0;
        for _ in 0..self.standbys[task].len() {
            let current = self.standbys[task].remove(0);
            self.count(task, current, -1);
            let best = self.best_member(task);
            let is_better = self.cost(task, best) < self.cost(task, current);
            self.add(task, if is_better { best } else { current });
            moves += usize::from(is_better);
        }
        moves
    }

    fn best_member(&self, task: usize) -> usize {
        let count = self.by_load.len();
        let processes = (0..count).map(|index| (task * self.candidates + index) % count);
        let candidates = processes.filter(|process| !self.has(*process, task)).take(self.candidates);
        let backups = &self.backups[self.problem.process_of[self.owners[task]]];
        candidates
            .filter_map(|process| Some(self.by_load[process].first()?.1))
            .min_by_key(|&member| {
                (self.cost(task, member), backups.get(&self.problem.process_of[member]).copied().unwrap_or(0))
            })
            .expect("a task has no more copies than there are processes")
    }

    /// The tag values that the member shares with the task's holders, and then its load.
    fn cost(&self, task: usize, member: usize) -> (usize, usize) {
        let tags = |member: usize| self.problem.members[member].tags.iter();
        let shared = |holder| tags(member).zip(tags(holder)).filter(|(a, b)| a.is_none() || a == b).count();
        (self.holders(task).map(shared).sum(), self.loads[member])
    }

    fn has(&self, process: usize, task: usize) -> bool {
        self.holders(task).any(|member| self.problem.process_of[member] == process)
    }

    fn holders(&self, task: usize) -> impl Iterator<Item = usize> {
        self.standbys[task].iter().copied().chain([self.owners[task]])
    }

    fn add(&mut self, task: usize, member: usize) {
        self.standbys[task].push(member);
        self.count(task, member, 1);
    }

    fn count(&mut self, task: usize, member: usize, change: isize) {
        let (process, load) = (self.problem.process_of[member], &mut self.loads[member]);
        self.by_load[process].remove(&(*load, member));
        *load = load.saturating_add_signed(change);
        self.by_load[process].insert((*load, member));
        let backups = self.backups[self.problem.process_of[self.owners[task]]].entry(process).or_default();
        *backups = backups.saturating_add_signed(change);
    }
}
