//! Placement of active tasks.

use std::cmp::Reverse;

use super::Problem;

/// Returns the owner of each task.
pub(super) fn assign(problem: &Problem<'_>) -> Vec<usize> {
    let mut previous = vec![Vec::new(); problem.members.len()];
    for (task, history) in problem.tasks.iter().enumerate() {
        if let Some(owner) = history.previous_owner {
            previous[owner].push(task);
        }
    }
    let order = members_by_priority(problem, &previous);
    let mut free = vec![problem.tasks.len() / order.len(); order.len()];
    order[..problem.tasks.len() % order.len()].iter().for_each(|member| free[*member] += 1);
    let mut placement = Placement { problem, owners: vec![None; problem.tasks.len()], free };
    placement.keep(&previous);
    placement.follow_state();
    placement.spread_rest(&order)
}

/// Orders the members by their claim to one of the tasks that an even split leaves over. Processes get these
/// in proportion to their size, and then members that already have the task or its state come first.
fn members_by_priority(problem: &Problem<'_>, previous: &[Vec<usize>]) -> Vec<usize> {
    let even_count = problem.tasks.len() / previous.len();
    let mut ready: Vec<usize> = previous.iter().map(Vec::len).collect();
    let unowned = problem.tasks.iter().filter(|task| task.previous_owner.is_none());
    unowned.filter_map(|task| task.with_state.first()).for_each(|member| ready[*member] += 1);
    let claim = |member: usize| Reverse((previous[member].len() > even_count, ready[member]));
    let mut keyed = Vec::new();
    for members in &problem.processes {
        let mut members = members.clone();
        members.sort_by_key(|member| claim(*member));
        keyed.extend(spaced(members.len()).zip(members).map(|(at, member)| (at, claim(member), member)));
    }
    keyed.sort_unstable();
    keyed.into_iter().map(|(_, _, member)| member).collect()
}

/// `count` evenly spaced positions on a fixed interval. Sorting by them interleaves several lists in
/// proportion to their lengths.
fn spaced(count: usize) -> impl Iterator<Item = u64> {
    let count = count as u64;
    (0..count).map(move |index| ((2 * index + 1) << 32) / count)
}

struct Placement<'a> {
    problem: &'a Problem<'a>,
    owners: Vec<Option<usize>>,
    /// How many more tasks each member gets.
    free: Vec<usize>,
}

impl Placement<'_> {
    fn place(&mut self, task: usize, member: usize) {
        self.owners[task] = Some(member);
        self.free[member] -= 1;
    }

    /// A member with too many tasks first gives up those whose state a gaining process has, and otherwise the
    /// same share of each subtopology.
    fn keep(&mut self, previous: &[Vec<usize>]) {
        let Problem { tasks, processes, process_of, .. } = self.problem;
        let gains = |member: &usize| previous[*member].len() < self.free[*member];
        let is_gaining: Vec<bool> = processes.iter().map(|members| members.iter().any(gains)).collect();
        let is_cheap_to_move =
            |task: usize| tasks[task].with_state.iter().any(|it| is_gaining[process_of[*it]]);
        for (member, owned) in previous.iter().enumerate().filter(|(_, owned)| !owned.is_empty()) {
            let mut subtopologies: Vec<&[usize]> =
                owned.chunk_by(|a, b| tasks[*a].task.subtopology == tasks[*b].task.subtopology).collect();
            // Otherwise all members would break ties against the same subtopology.
            let first = member % subtopologies.len();
            subtopologies.rotate_left(first);
            let mut ranked: Vec<(u64, &usize)> =
                subtopologies.into_iter().flat_map(|tasks| spaced(tasks.len()).zip(tasks)).collect();
            ranked.sort_by_cached_key(|(at, task)| (is_cheap_to_move(**task), *at));
            ranked.truncate(self.free[member]);
            ranked.into_iter().for_each(|(_, task)| self.place(*task, member));
        }
    }

    /// The members of a process share its state directory, so any of them will do.
    fn follow_state(&mut self) {
        let Problem { tasks, processes, process_of, .. } = self.problem;
        let mut open = processes.clone();
        for (task, history) in tasks.iter().enumerate() {
            if self.owners[task].is_some() {
                continue;
            }
            let member = history.with_state.iter().find_map(|&member| {
                let siblings = &mut open[process_of[member]];
                while siblings.pop_if(|sibling| self.free[*sibling] == 0).is_some() {}
                if self.free[member] > 0 { Some(member) } else { siblings.last().copied() }
            });
            if let Some(member) = member {
                self.place(task, member);
            }
        }
    }

    /// Members take turns, so that each gets its share of every subtopology.
    fn spread_rest(self, order: &[usize]) -> Vec<usize> {
        let turns_of = |&member: &usize| spaced(self.free[member]).map(move |at| (at, member));
        let mut turns: Vec<(u64, usize)> = order.iter().flat_map(turns_of).collect();
        turns.sort_by_key(|(at, _)| *at);
        let mut turns = turns.into_iter().map(|(_, member)| member);
        let owners = self.owners.iter().map(|owner| owner.or_else(|| turns.next()));
        owners.map(|owner| owner.expect("the members' shares add up to the task count")).collect()
    }
}
